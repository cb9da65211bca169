apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $ "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
