{{- if not .Values.restore }}
{{- $variables := dict
  "RELEASE" .Release.Name
  "MEMBERS" (int .Values.members)
  "SERVING_MEMBERS" (int .Values.serving.members)
  "DOMAIN" (include "daybook.domain" .)
  "EXTERNAL_DOMAIN" .Values.external.domain }}
# Helm changes the StatefulSets only after this Job has succeeded.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-shrink
  labels: {{ include "daybook.jobLabels" . }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    {{- include "daybook.jobPod" (dict "context" . "script" "shrink" "variables" $variables) | nindent 4 }}
{{- end }}
