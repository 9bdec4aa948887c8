{{- if and .Values.backup.schedule (not .Values.restore) }}
{{- $variables := dict "DIRECTORY" (print "/backup/" .Values.backup.directory) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{ include "daybook.jobLabels" . }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        {{- include "daybook.jobPod" (dict "context" . "script" "backup" "variables" $variables "claim" .Values.backup.claim) | nindent 8 }}
{{- end }}
