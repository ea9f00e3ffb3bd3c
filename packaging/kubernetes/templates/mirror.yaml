{{- $mirror := default dict .Values.mirror }}
{{- if and $mirror.topics (not (include "balsa.isRestoring" .)) }}
{{- if not (or $mirror.from $mirror.secret) }}
{{- fail "the mirror needs a source: set mirror.from, or bootstrap.servers in mirror.secret" }}
{{- end }}
{{- $args := list "mirror" "run" "--topics" (toString $mirror.topics) }}
{{- with $mirror.from }}
{{- $args = concat $args (list "--from" .) }}
{{- end }}
{{- if $mirror.secret }}
{{- $args = concat $args (list "--from-config" "/etc/balsa/source/client.properties") }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" "balsa-mirror" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name | trunc 45 }}-mirror
  labels: {{- include "balsa.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- include "balsa.podSettings" . | nindent 6 }}
      containers:
        - name: mirror
          image: {{ quote .Values.image }}
          args: {{ concat $args (default list $mirror.options | toStrings) | toJson }}
          env:
            - name: BALSA_SERVERS
              value: {{ include "balsa.servers" . | quote }}
            {{- if .Values.tls.secret }}
            - {name: BALSA_TLS_CA, value: /etc/balsa/tls/ca.crt}
            {{- end }}
            {{- include "balsa.login" (dict "root" . "secret" $mirror.userSecret) | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ default dict $mirror.resources | toJson }}
          securityContext: {{- include "balsa.containerSecurity" . | nindent 12 }}
          volumeMounts:
            {{- if $mirror.secret }}
            - {name: source, mountPath: /etc/balsa/source, readOnly: true}
            {{- end }}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/balsa/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- with $mirror.secret }}
        - {name: source, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.tls.secret }}
        - {name: tls, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
{{- end }}
