apiVersion: v2
name: daybook
description: A Daybook cluster with TLS and users. See docs/guides/kubernetes.md.
type: application
version: 0.3.0
appVersion: 0.3.0
