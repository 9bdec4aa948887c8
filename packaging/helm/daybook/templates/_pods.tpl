{{/* The fields that the pods of members and of Jobs have in common. */}}
{{- define "daybook.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{/* The fields that all containers have in common. */}}
{{- define "daybook.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The variables of a member. The argument is a list of the chart's context and an element of daybook.groups. */}}
{{- define "daybook.environment" -}}
{{- $group := index . 1 }}
{{- with index . 0 }}
{{- $internal := print "$(POD_NAME)." (include "daybook.domain" .) }}
{{- $settings := dict
  "node.role" $group.role
  "node.region" (.Values.region | default (eq .Values.role "standby" | ternary "second" "first"))
  "node.labels" (join "," $group.labels)
  "kafka.advertised" (print $internal ":9092")
  "cluster.listen" "0.0.0.0:2114"
  "cluster.advertised" (print "$(POD_NAME)." (include "daybook.memberDomain" .) ":2114")
  "cluster.join" (include "daybook.join" .)
  "cluster.bootstrap" (and .Values.bootstrap (eq $group.role "voter") (not .Values.otherRegion))
  "cluster.rejoin_id" "$(POD_UID)"
  "tls.certificate" "/etc/daybook/tls/tls.crt"
  "tls.key" "/etc/daybook/tls/tls.key"
  "tls.cluster_ca" "/etc/daybook/tls/ca.crt" }}
{{- with .Values.external.domain }}
{{- $_ := set $settings "kafka.extra_listeners" (printf "external=0.0.0.0:9094@$(POD_NAME).%s:9094" .) }}
{{- $_ := set $settings "http.advertised" (printf "$(POD_NAME).%s:2113" .) }}
{{- $_ := set $settings "sql.advertised" (printf "$(POD_NAME).%s:5433" .) }}
{{- end }}
{{- if .Values.racks }}
{{- $_ := set $settings "node.rack" "$(POD_ZONE)" }}
{{- end }}
{{- if .Values.hasSecretsKey }}
{{- $_ := set $settings "secrets.key_file" "/etc/daybook/keys/secrets-key" }}
{{- end }}
{{- range list .Values.settings $group.settings }}
{{- range $key, $value := . }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- end -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: POD_UID
  valueFrom:
    fieldRef: { fieldPath: metadata.uid }
{{- if .Values.racks }}
- name: POD_ZONE
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
{{- end }}
- name: DAYBOOK_CLUSTER_SECRET
  valueFrom:
    secretKeyRef: { name: {{ .Values.secret | quote }}, key: cluster-secret }
- name: DAYBOOK_CLUSTER_PREVIOUS_SECRET
  valueFrom:
    secretKeyRef: { name: {{ .Values.secret | quote }}, key: previous-cluster-secret, optional: true }
- name: DAYBOOK_SECURITY_ADMIN_PASSWORD
  valueFrom:
    secretKeyRef: { name: {{ .Values.secret | quote }}, key: admin-password }
{{- range $key, $value := $settings }}
- { name: DAYBOOK_{{ $key | replace "." "_" | upper }}, value: {{ $value | quote }} }
{{- end }}
# For commands that run in the container.
- { name: DAYBOOK_CA, value: /etc/daybook/tls/ca.crt }
- { name: DAYBOOK_HTTP, value: "{{ $internal }}:2113" }
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The pod of a Job that runs a script of the folder `files` as the administrator. The argument has `context`, `script`, the
script's `variables`, and optionally a `claim` for /backup. The pod gets the certificate of the CA, but no private key.
*/}}
{{- define "daybook.jobPod" -}}
{{- $job := . }}
{{- with .context }}
{{- $hosts := list }}
{{- range until (int .Values.members) }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $job.context.Release.Name . (include "daybook.domain" $job.context)) }}
{{- end -}}
metadata:
  labels: {{ include "daybook.jobLabels" . }}
spec:
  {{- include "daybook.pod" . | nindent 2 }}
  restartPolicy: Never
  nodeSelector: {{ toJson .Values.nodeSelector }}
  tolerations: {{ toJson .Values.tolerations }}
  containers:
    - name: {{ $job.script }}
      {{- include "daybook.container" . | nindent 6 }}
      command:
        - /bin/sh
        - -c
        - |
          {{- .Files.Get "files/choose-member.sh" | nindent 10 }}
          {{- .Files.Get (printf "files/%s.sh" $job.script) | trim | nindent 10 }}
      env:
        - { name: DAYBOOK_CA, value: /etc/daybook/tls/ca.crt }
        - { name: DAYBOOK_USER, value: {{ get .Values.settings "security.admin_user" | default "admin" | quote }} }
        - name: DAYBOOK_PASSWORD
          valueFrom:
            secretKeyRef: { name: {{ .Values.secret | quote }}, key: admin-password }
        - { name: HOSTS, value: {{ join " " $hosts | quote }} }
        {{- range $name, $value := $job.variables }}
        - { name: {{ $name }}, value: {{ $value | quote }} }
        {{- end }}
      resources: {{ toJson .Values.jobResources }}
      volumeMounts:
        - { name: tls, mountPath: /etc/daybook/tls, readOnly: true }
        {{- if $job.claim }}
        - { name: backup, mountPath: /backup }
        {{- end }}
  volumes:
    - name: tls
      secret:
        secretName: {{ .Values.tlsSecret | quote }}
        items: [{ key: ca.crt, path: ca.crt }]
    {{- with $job.claim }}
    - name: backup
      persistentVolumeClaim: { claimName: {{ quote . }} }
    {{- end }}
{{- end }}
{{- end }}
