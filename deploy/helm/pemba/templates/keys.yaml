{{- if .Values.keys.lines }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "pemba.name" . }}-keys
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "pemba.labels" . | nindent 4 }}
data:
  keys.txt: {{ print (join "\n" .Values.keys.lines) "\n" | b64enc }}
{{- end }}
