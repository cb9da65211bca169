apiVersion: v1
kind: Service
metadata:
  name: {{ include "pemba.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "pemba.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "pemba.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 50051, targetPort: client}
