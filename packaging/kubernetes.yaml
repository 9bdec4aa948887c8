# One Daybook node. Set `image` below, then run:
#   kubectl create secret generic daybook --from-literal admin-password=...
#   kubectl apply --filename packaging/kubernetes.yaml
# Set up TLS before you expose this Service with an Ingress, a NodePort or a LoadBalancer.
apiVersion: v1
kind: Service
metadata:
  name: daybook
spec:
  clusterIP: None
  # After a disk failure the node is not ready, but it still serves reads and metrics.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: daybook
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 2113 }
    - { name: sql, port: 5433 }
---
# Only pods in the same namespace may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: daybook
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: daybook
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: daybook
spec:
  serviceName: daybook
  # A second pod would be a separate server with different data. For a cluster, use the chart in packaging/helm.
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: daybook
  template:
    metadata:
      labels:
        app.kubernetes.io/name: daybook
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After SIGTERM, the server writes a last checkpoint.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: daybook
          image: daybook:local
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: DAYBOOK_KAFKA_ADVERTISED
              value: $(POD_NAME).daybook.$(POD_NAMESPACE).svc:9092
            - name: DAYBOOK_SECURITY_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef: { name: daybook, key: admin-password }
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 2113 }
            - { name: sql, containerPort: 5433 }
          # The HTTP port opens after recovery. Allow ten minutes for that.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            timeoutSeconds: 5
          # The server reads the memory limit, and allows half of it to its SQL process.
          resources:
            requests: { cpu: 500m, memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/daybook }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
