{{/*
`helm upgrade --reuse-values` ignores new defaults in values.yaml, so templates must work without zones, external, backup and restore.
*/}}

{{/* Selectors and claims can't change, so no version is among these. */}}
{{- define "balsa.labels" -}}
app.kubernetes.io/name: balsa
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "balsa.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The client addresses of the first three pods. */}}
{{- define "balsa.servers" -}}
{{ range until 3 }}{{ if . }},{{ end }}{{ $.Release.Name }}-{{ . }}.{{ include "balsa.domain" $ }}:7400{{ end }}
{{- end }}

{{- define "balsa.isRestoring" -}}
{{ if and (.Values.restore).from (not (.Values.restore).node) }}true{{ end }}
{{- end }}

{{/* Whether pods need more than `--host` derives from a shared file. */}}
{{- define "balsa.hasPodConfigs" -}}
{{ if or (.Values.external).host (.Values.restore).from (.Values.restore).node }}true{{ end }}
{{- end }}

{{- define "balsa.dataDir" -}}
/var/lib/balsa/{{ with int (.Values.restore).node }}restored/node{{ . }}/{{ end }}data
{{- end }}

{{- define "balsa.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "balsa.containerSecurity" -}}
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
{{- end }}

{{/* The part of the configuration that all nodes share. */}}
{{- define "balsa.settings" -}}
data_dir = {{ include "balsa.dataDir" . | quote }}
insecure_beyond_loopback = {{ .Values.insecure }}
{{- if .Values.tls.secret }}
tls = {{ .Values.tls.clients | quote }}
tls_nodes = "only"
tls_certificate = "/etc/balsa/tls/tls.crt"
tls_key = "/etc/balsa/tls/tls.key"
tls_ca = "/etc/balsa/tls/ca.crt"
{{- if include "balsa.adminSecret" . }}
initial_administrator = "admin"
initial_administrator_password_file = "/etc/balsa/admin/password"
{{- end }}
{{- end }}
{{- with int .Values.levelMax }}
level_max = {{ . }}
{{- end }}
{{- if and (.Values.zones).enabled (not (include "balsa.isRestoring" .)) }}
zone_file = "/etc/balsa/zone/name"
{{- end }}
{{- if .Values.serviceAccountToken }}
issuer_token_files = { "https://kubernetes.default.svc" = "/etc/balsa/account/token" }
{{- end }}
{{ .Values.settings }}
[listen]
client = "0.0.0.0:7400"
peer = "0.0.0.0:7401"
{{- end }}

{{/*
The configuration of pod number `pod`, or of all pods if they share one. It does not depend on their count, so scaling restarts none.

In a restored cluster every pod has `join`. Otherwise the first pod, the only initial member, would bootstrap a second cluster after
losing its disk. An initial member accepts `join` only if the list has its own address.
*/}}
{{- define "balsa.config" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $pod := int .pod }}
{{- $me := printf "%s-%d.%s" $root.Release.Name $pod (include "balsa.domain" $root) }}
{{- $client := printf "%s:7400" $me }}
{{- $others := without (include "balsa.servers" $root | splitList ",") $client }}
{{- $listener := "" }}
{{- with ($values.external).host }}
{{- $port := ternary 7400 (add $values.external.firstNodePort $pod) (empty $values.external.firstNodePort) }}
{{- $external := printf "%s:%d" (replace "%d" (toString $pod) .) $port }}
{{- if $values.external.listener }}
{{- $listener = $external }}
{{- else }}
{{- $client = $external }}
{{- end }}
{{- end }}
{{- if or (ge $pod 3) ($values.restore).from ($values.restore).node -}}
join = {{ ternary (append $others $client) $others (eq $pod 0) | toJson }}
{{ include "balsa.settings" $root }}

[advertise]
client = "{{ $client }}"
peer = "{{ $me }}:7401"
{{- else }}
{{- if include "balsa.hasPodConfigs" $root -}}
node_id = {{ add $values.firstNode $pod }}
{{ end }}
{{- include "balsa.settings" $root }}
{{- range until 3 }}
{{- $host := printf "%s-%d.%s" $root.Release.Name . (include "balsa.domain" $root) }}

[[nodes]]
id = {{ add $values.firstNode . }}
client = "{{ ternary $client (printf "%s:7400" $host) (eq . $pod) }}"
peer = "{{ $host }}:7401"
{{- end }}
{{- end }}
{{- with $listener }}

[listeners.external]
listen = "0.0.0.0:7402"
advertise = "{{ . }}"
{{- end }}
{{- end }}
