{{- /*
Kafka and KurrentDB clients first ask any member for the addresses of all, and then connect to particular ones. So each
StatefulSet has a load balancer for its ready members, and each member has its own.
*/}}
{{- if .Values.external.domain }}
{{- range $group := include "daybook.groups" . | fromJsonArray }}
{{- $names := list $group.name }}
{{- range until (int $group.members) }}
{{- $names = append $names (printf "%s-%d" $group.name .) }}
{{- end }}
{{- range $name := $names }}
{{- $isPod := ne $name $group.name }}
{{- $host := printf "%s.%s" $name $.Values.external.domain }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  labels: {{ toJson $group.selector }}
  annotations: {{ merge (dict "external-dns.alpha.kubernetes.io/hostname" $host) $.Values.external.annotations | toJson }}
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson $.Values.external.sourceRanges }}
  # Keeps the address of the client, for the network policy, access rules and the audit topic.
  externalTrafficPolicy: Local
  publishNotReadyAddresses: {{ $isPod }}
  selector: {{ $isPod | ternary (dict "statefulset.kubernetes.io/pod-name" $name) $group.selector | toJson }}
  ports:
    - { name: kafka, port: 9094 }
    - { name: http, port: 2113 }
    - { name: sql, port: 5433 }
    {{- if and $isPod $.Values.otherRegion }}
    - { name: cluster, port: 2114 }
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
