{{- if not (has (int .Values.members) (list 3 5)) }}
{{- fail "members must be 3 or 5; for a single node, use packaging/kubernetes.yaml" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "daybook.labels" . }}
spec:
  serviceName: {{ .Release.Name }}-members
  replicas: {{ .Values.members }}
  # No member becomes ready alone. Updates still replace one member at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "daybook.labels" . }}
  template:
    metadata:
      labels: {{ include "daybook.labels" . }}
    spec:
      serviceAccountName: {{ .Values.serviceAccountName | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.topologyKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.topologyKey | quote }}
              labelSelector:
                matchLabels: {{ include "daybook.labels" . }}
      {{- end }}
      # After SIGTERM, a member hands over, uploads its last entries and writes a checkpoint.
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
          image: {{ .Values.image | quote }}
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: DAYBOOK_KAFKA_ADVERTISED
              value: $(POD_NAME).{{ include "daybook.domain" . }}:9092
            - name: DAYBOOK_CLUSTER_ADVERTISED
              value: $(POD_NAME).{{ include "daybook.domain" . }}:2114
            - { name: DAYBOOK_CLUSTER_LISTEN, value: "0.0.0.0:2114" }
            - { name: DAYBOOK_CLUSTER_JOIN, value: {{ include "daybook.join" . | quote }} }
            - { name: DAYBOOK_CLUSTER_BOOTSTRAP, value: {{ .Values.bootstrap | quote }} }
            - name: DAYBOOK_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: { name: {{ .Values.secret | quote }}, key: cluster-secret }
            - name: DAYBOOK_SECURITY_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ .Values.secret | quote }}, key: admin-password }
            - { name: DAYBOOK_TLS_CERTIFICATE, value: /etc/daybook/tls/tls.crt }
            - { name: DAYBOOK_TLS_KEY, value: /etc/daybook/tls/tls.key }
            - { name: DAYBOOK_TLS_CLUSTER_CA, value: /etc/daybook/tls/ca.crt }
            # For commands that run in the container.
            - { name: DAYBOOK_CA, value: /etc/daybook/tls/ca.crt }
            - name: DAYBOOK_HTTP
              value: $(POD_NAME).{{ include "daybook.domain" . }}:2113
            {{- range $key, $value := .Values.settings }}
            - { name: DAYBOOK_{{ $key | replace "." "_" | upper }}, value: {{ $value | quote }} }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 2113 }
            - { name: sql, containerPort: 5433 }
            - { name: cluster, containerPort: 2114 }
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
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/daybook }
            - { name: tls, mountPath: /etc/daybook/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tls
          secret: { secretName: {{ .Values.tlsSecret | quote }} }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage | quote }} }
