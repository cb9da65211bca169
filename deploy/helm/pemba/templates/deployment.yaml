{{- if .Values.database.existingSecret }}
{{- $selector := printf "%s\napp.kubernetes.io/component: node" (include "pemba.selector" .) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicas }}
  minReadySeconds: 5
  strategy:
    {{- if eq .Values.spread.machines "required" }}
    # There may be no machine for an additional pod.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template: {{- include "pemba.pod" (dict "root" $ "role" "node") | nindent 4 }}
{{- end }}
