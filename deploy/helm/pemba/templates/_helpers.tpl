{{/* The prefix of all names. A StatefulSet's name has at most 52 characters, and "-nonvoter" takes 9. */}}
{{- define "pemba.name" -}}
{{- $name := .Values.fullnameOverride | default (contains "pemba" .Release.Name | ternary .Release.Name (print .Release.Name "-pemba")) -}}
{{- if gt (len $name) 43 }}{{ fail (printf "the name %q has more than 43 characters; set fullnameOverride" $name) }}{{ end -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) }}{{ fail (printf "%q cannot be the name of a Service; set fullnameOverride" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* What follows the name of a Service in DNS. */}}
{{- define "pemba.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The name that resolves to all voters. Nodes also know each other by it: it is in their certificate. */}}
{{- define "pemba.voters" -}}
{{ include "pemba.name" . }}-voters.{{ include "pemba.domain" . }}
{{- end }}

{{/* The names that the certificate needs, as YAML. Many clients refuse a wildcard before a single label. */}}
{{- define "pemba.dnsNames" -}}
{{- $name := include "pemba.name" . }}{{ $domain := include "pemba.domain" . }}{{ $voters := include "pemba.voters" . -}}
{{- concat (list (printf "%s.%s" $name $domain) (printf "%s.%s.svc" $name .Release.Namespace) $voters (print "*." $voters) (printf "*.%s-nonvoters.%s" $name $domain)) .Values.tls.extraNames | toYaml -}}
{{- end }}

{{- define "pemba.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "pemba.name" .) "-tls") }}
{{- end }}

{{- define "pemba.keysSecret" -}}
{{ .Values.keys.existingSecret | default (print (include "pemba.name" .) "-keys") }}
{{- end }}

{{- define "pemba.selector" -}}
app.kubernetes.io/name: pemba
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the followers of all syncs. Their name differs from that of the nodes, so that no Service sends them requests. */}}
{{- define "pemba.syncSelector" -}}
app.kubernetes.io/name: pemba-sync
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "pemba.labels" -}}
{{ include "pemba.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Refuses values that would have no effect, or with which the nodes could not work. */}}
{{- define "pemba.validate" -}}
{{- $v := .Values -}}
{{- if and $v.tls.existingSecret (or $v.tls.issuerRef $v.tls.extraNames) }}{{ fail "tls.issuerRef and tls.extraNames are for cert-manager; remove them or tls.existingSecret" }}{{ end -}}
{{- if and $v.tls.issuerRef (not $v.tls.issuerRef.name) }}{{ fail "tls.issuerRef needs a name" }}{{ end -}}
{{- if and $v.keys.existingSecret $v.keys.lines }}{{ fail "set keys.existingSecret or keys.lines, not both" }}{{ end -}}
{{- if and $v.iam.hasOldMasterKey (not $v.iam.existingSecret) }}{{ fail "iam.hasOldMasterKey requires iam.existingSecret" }}{{ end -}}
{{- if and $v.backup.encryptTo (not $v.backup.to) }}{{ fail "backup.encryptTo requires backup.to" }}{{ end -}}
{{- if and (or $v.backup.existingClaim $v.backup.credentialsSecret) (not (or $v.backup.to $v.restore.from)) }}{{ fail "backup.existingClaim and backup.credentialsSecret require backup.to or restore.from" }}{{ end -}}
{{- if and $v.restore.identitySecret (not $v.restore.from) }}{{ fail "restore.identitySecret requires restore.from" }}{{ end -}}
{{- range list $v.backup.to $v.restore.from -}}
{{- if and (hasPrefix "/" .) (not $v.extraVolumeMounts) (not (and $v.backup.existingClaim (hasPrefix "/backups/" (print . "/")))) }}{{ fail (printf "%s is on no volume; use /backups with backup.existingClaim" .) }}{{ end -}}
{{- end -}}
{{- end }}
