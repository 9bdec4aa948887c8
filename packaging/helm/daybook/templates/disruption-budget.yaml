apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "daybook.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "daybook.labels" . }}
