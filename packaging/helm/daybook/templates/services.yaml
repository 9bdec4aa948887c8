# Gives each member a name. Members must find each other before they are ready, and Prometheus must see them then too.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{ merge (dict "app.kubernetes.io/component" "members") (include "daybook.labels" . | fromYaml) | toJson }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "daybook.labels" . }}
  ports:
    - { name: cluster, port: 2114 }
    - { name: http, port: 2113 }
{{- range include "daybook.groups" . | fromJsonArray }}
---
# Leads clients to a member that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  labels: {{ toJson .selector }}
spec:
  selector: {{ toJson .selector }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 2113 }
    - { name: sql, port: 5433 }
{{- end }}
