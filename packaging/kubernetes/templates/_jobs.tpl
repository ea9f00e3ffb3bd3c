{{/*
The pod of a job that uses the bucket. Takes `root`, `name`, `args`, and `restores` if it writes the first node's volume.
Its labels differ from the nodes', so that services, the disruption budget and the spread rules ignore it.
*/}}
{{- define "balsa.jobPod" -}}
{{- $values := .root.Values }}
{{- $release := .root.Release }}
{{- $backup := default dict $values.backup }}
{{- if not (or $backup.secret $backup.serviceAccount) }}
{{- fail "the bucket needs credentials: set backup.secret, or backup.serviceAccount for a cloud role" }}
{{- end -}}
metadata:
  labels:
    app.kubernetes.io/name: balsa-{{ .name }}
    app.kubernetes.io/instance: {{ quote $release.Name }}
spec:
  restartPolicy: Never
  {{- with $backup.serviceAccount }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "balsa.podSettings" .root | nindent 2 }}
  containers:
    - name: {{ .name }}
      image: {{ quote $values.image }}
      args: {{ toJson .args }}
      {{- with $backup.secret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      env:
        - {name: BALSA_S3_CREDENTIALS, value: {{ ternary "cloud" "keys" (empty $backup.secret) }}}
        {{- with $backup.region }}
        - {name: AWS_REGION, value: {{ quote . }}}
        {{- end }}
        {{- with $backup.endpoint }}
        - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
        {{- end }}
        {{- if $backup.caSecret }}
        - {name: AWS_CA_BUNDLE, value: /etc/balsa/store/ca.crt}
        {{- end }}
        {{- range $name, $value := $backup.env }}
        - {name: {{ quote $name }}, value: {{ quote $value }}}
        {{- end }}
        {{- if not .restores }}
        - name: BALSA_SERVERS
          value: {{ include "balsa.servers" .root | quote }}
        {{- if $values.tls.secret }}
        - {name: BALSA_TLS_CA, value: /etc/balsa/tls/ca.crt}
        {{- end }}
        {{- include "balsa.login" (dict "root" .root "secret" $backup.userSecret) | nindent 8 }}
        {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{ default $values.resources $backup.resources | toJson }}
      securityContext: {{- include "balsa.containerSecurity" . | nindent 8 }}
      volumeMounts:
        {{- if $backup.caSecret }}
        - {name: store, mountPath: /etc/balsa/store, readOnly: true}
        {{- end }}
        {{- if .restores }}
        - {name: data, mountPath: /var/lib/balsa}
        - {name: config, mountPath: /etc/balsa/config, readOnly: true}
        {{- else if $values.tls.secret }}
        - {name: tls, mountPath: /etc/balsa/tls, readOnly: true}
        {{- end }}
  volumes:
    {{- with $backup.caSecret }}
    - name: store
      secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
    {{- if .restores }}
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $release.Name }}-0}
    - name: config
      configMap: {name: {{ $release.Name }}}
    {{- else if $values.tls.secret }}
    # Only the CA: with the key, a job could act as a node.
    - name: tls
      secret: {secretName: {{ quote $values.tls.secret }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
{{- end }}
