# Gives each member a name. Members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{ include "daybook.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "daybook.labels" . }}
  ports:
    - { name: cluster, port: 2114 }
---
# Leads clients to a member that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "daybook.labels" . }}
spec:
  selector: {{ include "daybook.labels" . }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 2113 }
    - { name: sql, port: 5433 }
