apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "pemba.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "pemba.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.serviceAccount.annotations | nindent 4 }}
automountServiceAccountToken: false
