apiVersion: v2
name: pemba
description: An authorization service that keeps its data with Raft or in PostgreSQL
type: application
version: 0.1.0
appVersion: v0.1.0
kubeVersion: ">=1.25.0-0"
