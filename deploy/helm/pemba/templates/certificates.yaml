{{- if not .Values.tls.existingSecret }}
{{- $name := include "pemba.name" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  secretName: {{ include "pemba.tlsSecret" . }}
  dnsNames: {{- include "pemba.dnsNames" . | nindent 4 }}
  usages: [digital signature, server auth{{ if not .Values.database.existingSecret }}, client auth{{ end }}]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{- .Values.tls.issuerRef | default (dict "name" (print $name "-ca")) | toYaml | nindent 4 }}
{{- if not .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ include "pemba.name" . }}-self-signed
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "pemba.name" . }}-ca
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h
  # With a new key, nodes and clients would stop trusting each other.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ include "pemba.name" . }}-ca
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- end }}
