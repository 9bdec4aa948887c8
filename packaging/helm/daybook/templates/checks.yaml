{{- /* Refuses values with which the cluster would not work. It creates no object. */}}
{{- $members := int .Values.members }}
{{- if not (has .Values.role (list "voter" "standby")) }}
{{- fail (printf "role is %v; set it to voter or standby, and use serving.members for serving members" .Values.role) }}
{{- end }}
{{- if not (or (has $members (list 3 5)) (and (eq $members 1) (eq .Values.role "standby"))) }}
{{- fail "members must be 3 or 5; for a single node, use packaging/kubernetes.yaml" }}
{{- end }}
{{- if gt (add $members (int .Values.serving.members) (len .Values.otherRegion)) 16 }}
{{- fail "a cluster can have 16 members in all regions together; lower serving.members" }}
{{- end }}
{{- if and (eq .Values.role "standby") (not .Values.otherRegion) }}
{{- fail "standbys need the addresses of the voters; list them in otherRegion" }}
{{- end }}
{{- if and .Values.otherRegion (not .Values.external.domain) }}
{{- fail "the members in otherRegion must reach those of this release; set external.domain" }}
{{- end }}
{{- if and .Values.external.domain (not .Values.external.sourceRanges) }}
{{- fail "external.domain creates load balancers; list the networks that may use them in external.sourceRanges" }}
{{- end }}
{{- if and .Values.racks (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail (printf "racks needs Kubernetes 1.35, which gives a pod the zone of its node, but this is %s" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- if and .Values.backup.schedule (not .Values.backup.claim) }}
{{- fail "backup.schedule needs a volume; name an existing PersistentVolumeClaim in backup.claim" }}
{{- end }}
{{- if and .Values.restore (or .Values.otherRegion (not .Values.bootstrap)) }}
{{- fail "a restore begins a new cluster; set bootstrap to true and otherRegion to [] until it has ended" }}
{{- end }}
