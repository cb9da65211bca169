{{- if .Values.keys.lines }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "pemba.name" . }}-keys
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
data:
  keys.txt: {{ print (join "\n" .Values.keys.lines) "\n" | b64enc }}
{{- end }}
