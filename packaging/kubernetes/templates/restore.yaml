{{- /*
No pod can mount volumes in several zones. So a job restores a single node into the first pod's volume, and the other pods join it.
*/}}
{{- $restore := default dict .Values.restore }}
{{- $name := printf "%s-restore" .Release.Name }}
{{- $job := dict }}
{{- if or $restore.from $restore.node }}
{{- $job = lookup "batch/v1" "Job" .Release.Namespace $name }}
{{- end }}
{{- if include "balsa.isRestoring" . }}
{{- if not (hasPrefix "s3://" $restore.from) }}
{{- fail "restore.from must have the form s3://bucket/path" }}
{{- end }}
{{- if not $job }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $.Release.Name) .metadata.name }}
{{- fail (printf "a restore needs new volumes, but the claim %s exists: use another release name or namespace, or delete the old release and its claims" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- $args := list "restore" $restore.from "--dir" "/var/lib/balsa/restored" "--config" (printf "/etc/balsa/config/%s-0.toml" .Release.Name) }}
{{- /* No old pod of these names runs without its claim. External addresses may still lead to one. */}}
{{- if not (or (.Values.external).host (has "--old-nodes-gone" (default list $restore.options))) }}
{{- $args = append $args "--old-nodes-gone" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ .Release.Name }}-0
  labels: {{- include "balsa.labels" . | nindent 4 }}
  # The first pod takes this claim over.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.storage.class }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ default .Values.storage.size $restore.size | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
spec:
  backoffLimit: 0
  {{- $args = concat $args (default list $restore.options) | toStrings }}
  template: {{- include "balsa.jobPod" (dict "root" . "name" "restore" "args" $args "restores" true) | nindent 4 }}
{{- else if and $job (not (dig "status" "succeeded" 0 $job)) }}
{{- fail (printf "the restore has not succeeded: see kubectl logs job/%s" $name) }}
{{- end }}
