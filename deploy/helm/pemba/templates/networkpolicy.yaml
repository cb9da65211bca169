{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "pemba.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if not .Values.database.existingSecret }}
    - ports: [{port: 7070}, {port: 50051}]
      from:
        - podSelector:
            matchLabels: {{- include "pemba.selector" . | nindent 14 }}
    - ports: [{port: 9464}]
      from:
        - podSelector:
            matchLabels: {{- include "pemba.hookSelector" . | nindent 14 }}
    {{- end }}
    - ports: [{port: 50051}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.syncs }}
    - ports: [{port: 50051}]
      from:
        - podSelector:
            matchLabels: {{- include "pemba.syncSelector" . | nindent 14 }}
    {{- end }}
    {{- if .Values.edges }}
    - ports: [{port: 50051}]
      from:
        - podSelector:
            matchLabels: {{- include "pemba.edgeSelector" . | nindent 14 }}
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: 9464}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- if .Values.edges }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pemba.name" . }}-edges
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "pemba.edgeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 50051}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: 9464}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
{{- if .Values.syncs }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pemba.name" . }}-syncs
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "pemba.syncSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  {{- with .Values.networkPolicy.monitoring }}
  ingress:
    - ports: [{port: 9464}]
      from: {{- toYaml . | nindent 8 }}
  {{- end }}
{{- end }}
{{- end }}
