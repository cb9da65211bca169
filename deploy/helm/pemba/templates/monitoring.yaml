{{- if .Values.monitoring.enabled }}
{{- $labels := merge (include "pemba.selector" . | fromYaml) .Values.monitoring.labels }}
{{- $hasDatabase := not (empty .Values.database.existingSecret) }}
apiVersion: monitoring.coreos.com/v1
kind: {{ $hasDatabase | ternary "PodMonitor" "ServiceMonitor" }}
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $ "labels" $labels) | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/name
  {{ $hasDatabase | ternary "podTargetLabels" "targetLabels" }}: [app.kubernetes.io/instance]
  selector:
    matchLabels: {{- include "pemba.selector" . | nindent 6 }}
  {{- if $hasDatabase }}
  podMetricsEndpoints:
  {{- else }}
  # Only the headless Services have this port, and they include pods that are not ready.
  endpoints:
  {{- end }}
    - port: admin
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- if .Values.monitoring.alerts }}
{{- /* Each rule gets the labels of this release: the leader of one cluster must not hide that another has none. */}}
{{- $scope := printf "namespace=%q,app_kubernetes_io_instance=%q" .Release.Namespace .Release.Name }}
{{- $rules := .Files.Get "files/pemba.rules.yml" | fromYaml }}
{{- range $rules.groups }}{{ range .rules }}
{{- $expr := regexReplaceAll `\b(pemba_\w+|up)\b` .expr (printf "${1}{%s}" $scope) | replace "}{" "," }}
{{- $_ := set . "expr" $expr }}
{{- $_ := set . "labels" (merge (.labels | default dict) (dict "namespace" $.Release.Namespace "app_kubernetes_io_instance" $.Release.Name)) }}
{{- end }}{{ end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "pemba.name" . }}
  {{- include "pemba.metadata" (dict "root" $ "labels" $labels) | nindent 2 }}
spec: {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}
