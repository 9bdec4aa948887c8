{{- range include "daybook.groups" . | fromJsonArray }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  labels: {{ toJson .selector }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson .selector }}
{{- end }}
