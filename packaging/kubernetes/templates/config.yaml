{{- if lt (int .Values.replicas) 3 }}
{{- fail "replicas must be 3 or more: the first three pods bootstrap the cluster" }}
{{- end }}
{{- if ne (mod (int .Values.firstNode) 1000) 1 }}
{{- fail "firstNode must be 1, or the first node id that balsa restore prints, such as 1001" }}
{{- end }}
{{- if not (or .Values.insecure (and .Values.tls.secret (eq .Values.tls.clients "only"))) }}
{{- fail "anybody who reaches a node could read and write: set tls.secret and leave tls.clients at only, or set insecure=true if the network is trusted" }}
{{- end }}
{{- if and (regexMatch `(?m)^\s*tls_clients_ca\b` .Values.settings) (not (regexMatch `(?m)^\s*tls_clients_certificate\s*=\s*.optional` .Values.settings)) }}
{{- fail "probes have no client certificate: with tls_clients_ca, settings needs tls_clients_certificate = \"optional\"" }}
{{- end }}
{{- if not (regexMatch `^[0-9]{1,9}$` (toString (default 0 .Values.levelMax))) }}
{{- fail "levelMax must be a feature level, as balsa status shows it, or 0 for no limit" }}
{{- end }}
{{- if and (int .Values.levelMax) (lt (int .Values.levelMax) 6) }}
{{- fail "this release needs feature level 6: finish the upgrade to 0.6.0 first; see `balsa manual upgrade`" }}
{{- end }}
{{- if and (int .Values.levelMax) (regexMatch `(?m)^\s*level_max\b` .Values.settings) }}
{{- fail "set either levelMax or level_max in settings, not both" }}
{{- end }}
{{- if and (.Values.restore).node (not (regexMatch `^[0-9]+001$` (toString (int .Values.restore.node)))) }}
{{- fail "restore.node must be the node id that the restore job prints, such as 1001" }}
{{- end }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $dir := dig "metadata" "annotations" "balsa/data-dir" "/var/lib/balsa/data" $set }}
{{- if and (dig "status" "readyReplicas" 0 $set) (ne $dir (include "balsa.dataDir" .)) }}
{{- fail (printf "restore.node cannot change in a running cluster: its data is in %s" $dir) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
data:
  {{- if not (or (.Values.restore).from (.Values.restore).node) }}
  {{- /* Also beside the pods' own files, for a container that restarts before its pod is replaced. */}}
  nodes.toml: |
    {{- include "balsa.config" (dict "root" (dict "Release" .Release "Values" (omit .Values "external"))) | nindent 4 }}
  {{- end }}
  {{- if include "balsa.hasPodConfigs" . }}
  {{- range until (int .Values.replicas) }}
  {{ $.Release.Name }}-{{ . }}.toml: |
    {{- include "balsa.config" (dict "root" $ "pod" .) | nindent 4 }}
  {{- end }}
  {{- end }}
