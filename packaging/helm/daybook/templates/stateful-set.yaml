{{- range $group := include "daybook.groups" . | fromJsonArray }}
{{- $isMain := ne $group.role "serving" }}
{{- $restores := and $isMain $.Values.restore }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $group.name }}
  labels: {{ toJson $group.selector }}
spec:
  serviceName: {{ $.Release.Name }}-members
  # A restore produces one node, which the others join later.
  replicas: {{ if $restores }}1{{ else if $.Values.restore }}0{{ else }}{{ $group.members }}{{ end }}
  # No member becomes ready alone. Updates still replace one member at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $group.selector }}
  template:
    metadata:
      labels: {{ toJson $group.selector }}
    spec:
      {{- include "daybook.pod" $ | nindent 6 }}
      serviceAccountName: {{ $.Values.serviceAccountName | quote }}
      nodeSelector: {{ toJson $group.nodeSelector }}
      tolerations: {{ toJson $group.tolerations }}
      {{- if and $isMain $.Values.topologyKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ $.Values.topologyKey | quote }}
              labelSelector:
                matchLabels: {{ toJson $group.selector }}
      {{- end }}
      {{- if $.Values.racks }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ $isMain | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{ toJson $group.selector }}
      {{- end }}
      # After SIGTERM, a member hands over, uploads its last entries and writes a checkpoint.
      terminationGracePeriodSeconds: 120
      {{- if $restores }}
      initContainers:
        - name: restore
          {{- include "daybook.container" $ | nindent 10 }}
          args: {{ concat (list "restore" "--data" "/var/lib/daybook") (toStrings $.Values.restore) | toJson }}
          env:
            {{- include "daybook.environment" (list $ $group) | nindent 12 }}
          resources: {{ toJson $group.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/daybook }
            - { name: tmp, mountPath: /tmp }
            {{- if $.Values.backup.claim }}
            - { name: backup, mountPath: /backup, readOnly: true }
            {{- end }}
      {{- end }}
      containers:
        - name: daybook
          {{- include "daybook.container" $ | nindent 10 }}
          args: [serve]
          env:
            {{- include "daybook.environment" (list $ $group) | nindent 12 }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 2113 }
            - { name: sql, containerPort: 5433 }
            - { name: cluster, containerPort: 2114 }
            {{- if $.Values.external.domain }}
            - { name: kafka-external, containerPort: 9094 }
            {{- end }}
          # The HTTP port opens when the node is a member and has read its directory. A repair can first copy all data.
          startupProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          # The port is also closed while a member restarts in place to install a snapshot.
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            timeoutSeconds: 5
            failureThreshold: 18
          # It succeeds only when all replicas of this member are in sync. Updates and the disruption budget rely on that.
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 3
            timeoutSeconds: 5
          resources: {{ toJson $group.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/daybook }
            - { name: tls, mountPath: /etc/daybook/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if $.Values.hasSecretsKey }}
            - { name: keys, mountPath: /etc/daybook/keys, readOnly: true }
            {{- end }}
      volumes:
        # The Secret can also contain the key of the CA, which a member must not get.
        - name: tls
          secret:
            secretName: {{ $.Values.tlsSecret | quote }}
            items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }, { key: ca.crt, path: ca.crt }]
        - { name: tmp, emptyDir: {} }
        {{- if $.Values.hasSecretsKey }}
        - name: keys
          secret:
            secretName: {{ $.Values.secret | quote }}
            items: [{ key: secrets-key, path: secrets-key }]
        {{- end }}
        {{- if and $restores $.Values.backup.claim }}
        - name: backup
          persistentVolumeClaim: { claimName: {{ $.Values.backup.claim | quote }} }
        {{- end }}
  # Kubernetes keeps these claims when the set shrinks. Otherwise scaling to 0 would delete all data.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $group.storage | quote }} }
{{- end }}
