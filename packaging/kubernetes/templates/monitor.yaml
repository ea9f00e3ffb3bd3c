{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge (include "balsa.labels" . | fromYaml) .Values.metrics.labels | toYaml | nindent 4 }}
spec:
  # The job is "balsa", as cluster/alerts.yml expects.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "balsa.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: client
      {{- with .Values.metrics.userSecret }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
      {{- with .Values.tls.secret }}
      scheme: https
      tlsConfig:
        # All pods show the same certificate.
        serverName: {{ $.Release.Name }}-0.{{ include "balsa.domain" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
{{- end }}
