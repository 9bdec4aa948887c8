apiVersion: v2
name: daybook
description: A Daybook cluster with TLS and users. See docs/guides/install.md.
type: application
version: 0.1.0
appVersion: 0.1.0
