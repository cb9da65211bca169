apiVersion: v1
kind: Service
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $ "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "pemba.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 50051, targetPort: client}
