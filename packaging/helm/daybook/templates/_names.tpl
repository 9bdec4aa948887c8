{{- define "daybook.labels" -}}
{ app.kubernetes.io/name: daybook, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
{{- end }}

{{- define "daybook.domain" -}}
{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "daybook.join" -}}
{{- range $index := until (int .Values.members) -}}
{{ if $index }},{{ end }}{{ $.Release.Name }}-{{ $index }}.{{ include "daybook.domain" $ }}:2114
{{- end }}
{{- end }}
