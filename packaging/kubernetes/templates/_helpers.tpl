{{/* Selectors and claims can't change, so no version is among these. */}}
{{- define "balsa.labels" -}}
app.kubernetes.io/name: balsa
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "balsa.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The configuration of all nodes. It does not depend on their number, so scaling restarts none. */}}
{{- define "balsa.config" -}}
data_dir = "/var/lib/balsa/data"
insecure_beyond_loopback = {{ .Values.insecure }}
{{- if .Values.tls.secret }}
tls = {{ .Values.tls.clients | quote }}
tls_nodes = "only"
tls_certificate = "/etc/balsa/tls/tls.crt"
tls_key = "/etc/balsa/tls/tls.key"
tls_ca = "/etc/balsa/tls/ca.crt"
{{- end }}
{{- with int .Values.levelMax }}
level_max = {{ . }}
{{- end }}
{{ .Values.settings }}
[listen]
client = "0.0.0.0:7400"
peer = "0.0.0.0:7401"
{{- range until 3 }}
{{- $host := printf "%s-%d.%s" $.Release.Name . (include "balsa.domain" $) }}

[[nodes]]
id = {{ add $.Values.firstNode . }}
client = "{{ $host }}:7400"
peer = "{{ $host }}:7401"
{{- end }}
{{- end }}
