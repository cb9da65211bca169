{{- include "pemba.validate" . }}
{{- $name := include "pemba.name" . }}
{{- $v := .Values }}
{{- range $role := $v.nonvoters | int | lt 0 | ternary (list "voter" "nonvoter") (list "voter") }}
{{- $isVoter := eq $role "voter" }}
{{- $set := $isVoter | ternary $name (print $name "-nonvoter") }}
{{- $selector := printf "%s\napp.kubernetes.io/component: %s" (include "pemba.selector" $) $role }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $role }}s
  {{- include "pemba.metadata" (dict "root" $ "labels" (fromYaml $selector)) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: client, port: 50051}
    - {name: node, port: 7070}
    - {name: admin, port: 9464}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $set }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  {{- include "pemba.metadata" (dict "root" $) | nindent 2 }}
spec:
  serviceName: {{ $name }}-{{ $role }}s
  replicas: {{ $isVoter | ternary $v.replicas $v.nonvoters }}
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $v.podLabels $v.commonLabels | toYaml | nindent 8 }}
      annotations: {{- merge dict $v.podAnnotations $v.commonAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "pemba.podSpec" $ | nindent 6 }}
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- $fixed := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
        {{- mergeOverwrite $fixed ($v.podSecurityContext | default dict) | toYaml | nindent 8 }}
      {{- $isRequired := and $isVoter (eq $v.spread.machines "required") }}
      affinity: {{- include "pemba.affinity" (dict "affinity" $v.affinity "selector" $selector "isRequired" $isRequired) | nindent 8 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq $v.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      {{- with $v.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: pemba
          image: {{ include "pemba.image" $ }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          args:
            - serve
            - --node-id=$(POD_NAME)
            {{- /* The root of a volume can contain lost+found, and a node refuses files of others. */}}
            - --data-dir=/data/pemba
            - --listen=:50051
            - --raft-addr=:7070
            - --admin-addr=:9464
            - --advertise-addr=$(POD_NAME).{{ $name }}-{{ $role }}s.{{ include "pemba.domain" $ }}:7070
            - --join={{ include "pemba.voters" $ }}:50051
            - --tls-cert=/etc/pemba/tls/tls.crt
            - --tls-key=/etc/pemba/tls/tls.key
            - --node-tls-cert=/etc/pemba/tls/tls.crt
            - --node-tls-key=/etc/pemba/tls/tls.key
            - --node-tls-ca=/etc/pemba/tls/ca.crt
            - --node-names={{ include "pemba.voters" $ }}
            - --keys-file=/etc/pemba/keys/keys.txt
            - --log-format=json
            {{- if $isVoter }}
            {{- /* A majority, so that two clusters cannot form; the same for 3 and 5, so that scaling restarts no pod. */}}
            - --bootstrap-expect={{ eq (int $v.replicas) 1 | ternary 1 (max 3 (add1 (div $v.replicas 2))) }}
            {{- with $v.restore.from }}
            - {{ print "--restore-from=" . | quote }}
            - --restore-node={{ $name }}-0
            {{- end }}
            {{- if $v.restore.identitySecret }}
            - --restore-identity=/etc/pemba/restore/identity.txt
            {{- end }}
            {{- else }}
            - --nonvoter
            {{- end }}
            {{- if $v.iam.existingSecret }}
            - --iam-master-key-file=/etc/pemba/iam/master.key
            {{- end }}
            {{- if $v.iam.hasOldMasterKey }}
            - --iam-old-master-key-file=/etc/pemba/iam/old-master.key
            {{- end }}
            {{- with $v.backup.to }}
            - {{ print "--backup-to=" . | quote }}
            - --backup-every={{ $v.backup.every }}
            - --backup-keep={{ int $v.backup.keep }}
            {{- end }}
            {{- with $v.backup.encryptTo }}
            - {{ print "--backup-encrypt-to=" (join "," .) | quote }}
            {{- end }}
            {{- with $v.store.id }}
            - --store-id={{ . }}
            {{- end }}
            {{- if $v.store.existingConfigMap }}
            - --load=/etc/pemba/store/store
            {{- end }}
            {{- with $v.trustedProxies }}
            - {{ print "--trusted-proxies=" (join "," .) | quote }}
            {{- end }}
            {{- range $v.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- with $v.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with $v.backup.credentialsSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: client, containerPort: 50051}
            - {name: node, containerPort: 7070}
            - {name: admin, containerPort: 9464}
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 5
            failureThreshold: 6
          {{- if semverCompare ">=1.30.0-0" $.Capabilities.KubeVersion.Version }}
          # Services take a moment to stop sending connections.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          resources: {{- toYaml $v.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          {{- $secrets := dict "tls" (include "pemba.tlsSecret" $) "keys" (include "pemba.keysSecret" $) "iam" $v.iam.existingSecret "restore" ($isVoter | ternary $v.restore.identitySecret "") }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range $volume, $secret := $secrets }}{{ if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/pemba/{{ $volume }}, readOnly: true}
            {{- end }}{{ end }}
            {{- if $v.backup.existingClaim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- if $v.store.existingConfigMap }}
            - {name: store, mountPath: /etc/pemba/store, readOnly: true}
            {{- end }}
            {{- with $v.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with $v.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        {{- range $volume, $secret := $secrets }}{{ if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}{{ end }}
        {{- with $v.backup.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with $v.store.existingConfigMap }}
        - name: store
          configMap: {name: {{ quote . }}}
        {{- end }}
        {{- with $v.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $v.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $v.storage.size }}}
{{- end }}
