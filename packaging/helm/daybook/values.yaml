# Build it from packaging/Dockerfile, and push it to your registry.
image: daybook:local
imagePullSecrets: []

# 3 or 5. Before you lower it, remove the last members with `daybook cluster remove`.
members: 3
# Whether the members form a new cluster if all their volumes are empty. If this is false, a cluster that has lost all
# volumes stays down instead of starting without data.
bootstrap: true

# An existing Secret with the keys admin-password and cluster-secret (at least 16 characters).
secret: daybook
# An existing Secret with the keys tls.crt, tls.key and ca.crt, as cert-manager writes it. The certificate must permit server
# and client authentication, and name *.RELEASE-members.NAMESPACE.svc and RELEASE.NAMESPACE.svc.
tlsSecret: daybook-tls

# Further keys of `daybook config`, with strings as values. For example, tier.url: s3://bucket/daybook
settings: {}
# Further variables of the container, for example credentials from Secrets.
env: []
serviceAccountName: default

storage: 20Gi
# If empty, the default class is used.
storageClassName: ""
resources:
  requests: { cpu: 500m, memory: 2Gi }

# No two members run on nodes that have the same value of this label. Set it to "" for a test on one node.
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
