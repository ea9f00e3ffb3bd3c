{{- $backup := default dict .Values.backup }}
{{- if and $backup.to (not (include "balsa.isRestoring" .)) }}
{{- if not (hasPrefix "s3://" $backup.to) }}
{{- fail "backup.to must have the form s3://bucket/path: a job's own files are deleted with it" }}
{{- end }}
{{- $args := list "backup" $backup.to }}
{{- with $backup.keep }}
{{- $args = concat $args (list "--keep" (toString .)) }}
{{- end }}
{{- if $backup.noVerify }}
{{- $args = append $args "--no-verify" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name | trunc 45 }}-backup
  labels: {{- include "balsa.labels" . | nindent 4 }}
spec:
  schedule: {{ default "17 * * * *" $backup.schedule | quote }}
  suspend: {{ default false $backup.suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A stuck job would block all later ones. The next job reuses what this one uploaded.
      activeDeadlineSeconds: 86400
      template: {{- include "balsa.jobPod" (dict "root" . "name" "backup" "args" $args) | nindent 8 }}
{{- end }}
