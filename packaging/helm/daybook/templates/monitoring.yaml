{{- if .Values.monitoring.enabled }}
{{- $labels := merge (include "daybook.labels" . | fromYaml) .Values.monitoring.labels }}
# The job is named after the Service, so each release is one job, as the rules expect.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{ merge (dict "app.kubernetes.io/component" "members") (include "daybook.labels" . | fromYaml) | toJson }}
  endpoints:
    - port: http
      path: /metrics
      scheme: https
      interval: 15s
      basicAuth:
        username: { name: {{ .Values.secret | quote }}, key: metrics-user }
        password: { name: {{ .Values.secret | quote }}, key: metrics-password }
      tlsConfig:
        serverName: {{ .Release.Name }}.{{ .Release.Namespace }}.svc
        ca:
          secret: { name: {{ .Values.tlsSecret | quote }}, key: ca.crt }
      # The address of a pod changes at each restart, but its name does not.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
{{- if .Values.monitoring.rulesAndDashboard }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
---
# The sidecar of Grafana's chart loads the ConfigMaps that have this label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") $labels | toJson }}
data:
  daybook.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
