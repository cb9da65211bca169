{{- /*
An update of a StatefulSet ignores the disruption budget, and stops the last pod even if another one is down. So a hook
checks first. It runs before Helm changes the ConfigMap, which thus tells it what is running, also before a rollback.
The hook also rejects a change that would leave a voter without a pod, so it is needed with one replica, too.
*/}}
{{- $name := include "pemba.name" . }}
{{- $v := .Values }}
{{- if not $v.database.existingSecret }}
{{- $state := printf "%d/%s" (int $v.replicas) (include "pemba.pod" (dict "root" $ "role" "voter") | sha256sum | trunc 16) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rollout
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
data:
  state: {{ quote $state }}
{{- if and $v.rolloutCheck.enabled (gt (int $v.replicas) 0) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout-check
  {{- include "pemba.metadata" (dict "root" $ "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{- merge (include "pemba.hookSelector" . | fromYaml) $v.podLabels $v.commonLabels | toYaml | nindent 8 }}
      annotations: {{- merge dict $v.rolloutCheck.podAnnotations $v.commonAnnotations | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "pemba.podSpec" . | nindent 6 }}
      securityContext:
        {{- $fixed := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
        {{- mergeOverwrite $fixed ($v.podSecurityContext | default dict) | toYaml | nindent 8 }}
      containers:
        - name: check
          image: {{ include "pemba.image" . }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          args:
            - cluster
            - rollout-check
            - --namespace={{ .Release.Namespace }}
            - --statefulset={{ $name }}
            - --domain={{ include "pemba.voters" . }}
            - --old-state=$(ROLLOUT)
            - --new-state={{ $state }}
          env:
            - name: ROLLOUT
              valueFrom:
                # Argo CD also runs the hook before the first installation.
                configMapKeyRef: {name: {{ $name }}-rollout, key: state, optional: true}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
{{- end }}
{{- end }}
