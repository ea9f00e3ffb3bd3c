{{- $name := include "balsa.adminSecret" . }}
{{- if and (eq $name (printf "%s-admin" .Release.Name)) (not .Values.adminSecret) }}
{{- $stored := dig "data" "password" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and so does the user.
    helm.sh/resource-policy: keep
data:
  username: {{ b64enc "admin" }}
  password: {{ default (randAlphaNum 32 | b64enc) $stored }}
{{- end }}
