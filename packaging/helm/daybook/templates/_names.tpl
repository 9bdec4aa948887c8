{{/* The labels of all members. */}}
{{- define "daybook.labels" -}}
{ app.kubernetes.io/name: daybook, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
{{- end }}

{{/* The labels of the Jobs. Their name differs, so that no Service selects them. */}}
{{- define "daybook.jobLabels" -}}
{ app.kubernetes.io/name: daybook-job, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
{{- end }}

{{/*
A JSON list with one element for each StatefulSet: the voters or standbys, and the serving members if there are any.
Each has the values of its members, and also `name`, `role` and `selector`.
*/}}
{{- define "daybook.groups" -}}
{{- $labels := include "daybook.labels" . | fromYaml }}
{{- $main := pick .Values "members" "role" "labels" "storage" "resources" "nodeSelector" "tolerations" }}
{{- $selector := merge (dict "app.kubernetes.io/component" "main") $labels }}
{{- $groups := list (merge (dict "name" .Release.Name "selector" $selector "settings" dict) $main) }}
{{- if gt (int .Values.serving.members) 0 }}
{{- $selector := merge (dict "app.kubernetes.io/component" "serving") $labels }}
{{- $serving := dict "name" (print .Release.Name "-serving") "role" "serving" "selector" $selector }}
{{- $groups = append $groups (merge $serving .Values.serving) }}
{{- end }}
{{- toJson $groups }}
{{- end }}

{{/* Inside Kubernetes, a member has the name POD.DOMAIN. */}}
{{- define "daybook.domain" -}}
{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain in which members reach each other. Those of another region cannot resolve our internal names. */}}
{{- define "daybook.memberDomain" -}}
{{ if .Values.otherRegion }}{{ .Values.external.domain }}{{ else }}{{ include "daybook.domain" . }}{{ end }}
{{- end }}

{{/* The other region is first, because a region that joins has no running member of its own. */}}
{{- define "daybook.join" -}}
{{- $addresses := .Values.otherRegion }}
{{- range until (int .Values.members) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:2114" $.Release.Name . (include "daybook.memberDomain" $)) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}
