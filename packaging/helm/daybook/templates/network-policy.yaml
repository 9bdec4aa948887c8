{{- if .Values.networkPolicy.enabled }}
# Outgoing connections are not limited, because sources, sinks and the bucket can be anywhere.
# A rule with an empty `from` would admit all, so such a rule is omitted.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "daybook.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "daybook.labels" . }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ include "daybook.labels" . }}
    - ports: [{ port: 2113 }]
      from:
        - podSelector:
            matchLabels: {{ include "daybook.jobLabels" . }}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{ port: 9092 }, { port: 2113 }, { port: 5433 }]
      from: {{ toJson . }}
    {{- end }}
    {{- if and .Values.monitoring.enabled .Values.monitoring.from }}
    - ports: [{ port: 2113 }]
      from: {{ toJson .Values.monitoring.from }}
    {{- end }}
    {{- if .Values.external.domain }}
    - ports: [{ port: 9094 }, { port: 2113 }, { port: 5433 }{{ if .Values.otherRegion }}, { port: 2114 }{{ end }}]
      from:
        {{- range .Values.external.sourceRanges }}
        - ipBlock: { cidr: {{ quote . }} }
        {{- end }}
    {{- end }}
{{- end }}
