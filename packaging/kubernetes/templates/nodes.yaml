{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secret) }}
{{- $zones := default dict .Values.zones }}
{{- $pods := list .Chart.Version (omit .Values "replicas" "storage" "restartPods" "backup") | toJson | sha256sum }}
{{- $admin := include "balsa.adminSecret" . }}
{{- include "balsa.checkLogins" . }}
{{- include "balsa.checkRestart" (dict "root" . "checksum" $pods) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
  annotations:
    checksum/pods: {{ quote $pods }}
    balsa/data-dir: {{ include "balsa.dataDir" . }}
    balsa/logins: {{ ternary "required" "optional" (not .Values.insecure) }}
    balsa/admin-secret: {{ quote $admin }}
spec:
  replicas: {{ if include "balsa.isRestoring" . }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ .Release.Name }}-nodes
  # The first pod is not ready without the others.
  podManagementPolicy: Parallel
  # Time for a node to catch up before the next one is restarted.
  minReadySeconds: 15
  updateStrategy:
    {{- if eq (toString .Values.restartPods) "false" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    {{- end }}
  selector:
    matchLabels: {{- include "balsa.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "balsa.labels" . | nindent 8 }}
      annotations:
        # A node reads its configuration once: a change has to restart it.
        checksum/config: {{ include "balsa.config" (dict "root" .) | sha256sum | quote }}
        {{- if .Values.metrics.annotations }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "7400"
        prometheus.io/scheme: {{ lower $scheme }}
        {{- end }}
    spec:
      {{- include "balsa.podSettings" . | nindent 6 }}
      {{- if .Values.machineEach }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "balsa.labels" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          {{- if and $zones.strict (hasSuffix "zone" .) }}
          whenUnsatisfiable: DoNotSchedule
          {{- if semverCompare ">=1.28.0-0" $.Capabilities.KubeVersion.Version }}
          minDomains: 3
          nodeTaintsPolicy: Honor
          {{- end }}
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{- include "balsa.labels" $ | nindent 14 }}
        {{- end }}
      {{- if and $zones.enabled $zones.kubectlImage }}
      serviceAccountName: {{ .Release.Name }}-zone
      initContainers:
        - name: zone
          image: {{ quote $zones.kubectlImage }}
          command:
            - sh
            - -c
            - kubectl get node "$MACHINE" -o 'jsonpath={.metadata.labels.topology\.kubernetes\.io/zone}' > /etc/balsa/zone/name
          env:
            - name: MACHINE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          securityContext: {{- include "balsa.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: zone, mountPath: /etc/balsa/zone}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        # No hook drains: Kubernetes would run it at every restart. On SIGTERM a node transfers leadership.
        - name: balsa
          image: {{ required "set image to where the image of packaging/image.sh is pulled from" .Values.image | quote }}
          {{- if include "balsa.hasPodConfigs" . }}
          args: [start, --config, /etc/balsa/config/$(POD_NAME).toml]
          {{- else }}
          args: [start, --config, /etc/balsa/config/nodes.toml, --host, $(POD_HOST)]
          {{- end }}
          {{- with (.Values.archive).secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_HOST
              value: $(POD_NAME).{{ include "balsa.domain" . }}
            # Not in the configuration file, which the previous release must be able to read.
            - name: BALSA_HOST_NAMES
              value: {{ include "balsa.hostNames" . | quote }}
            # For `kubectl exec POD -- balsa ...`.
            - name: BALSA_SERVERS
              value: $(POD_HOST):7400
            {{- if .Values.tls.secret }}
            - name: BALSA_TLS_CA
              value: /etc/balsa/tls/ca.crt
            {{- end }}
            {{- include "balsa.login" (dict "root" .) | nindent 12 }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            {{- if and (.Values.external).host (.Values.external).listener }}
            - {name: external, containerPort: 7402}
            {{- end }}
          # Answers from the first moment: also while the node waits for others, or reads what it has stored.
          livenessProbe:
            httpGet: {path: /healthz, port: client, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: client, scheme: {{ $scheme }}}
            periodSeconds: 2
            {{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
            # These versions ignore minReadySeconds for parallel pods, so the probe takes that time.
            successThreshold: 9
            {{- end }}
            timeoutSeconds: 2
          # The last line of the log says why a node exited.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          securityContext: {{- include "balsa.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/balsa}
            - {name: config, mountPath: /etc/balsa/config, readOnly: true}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/balsa/tls, readOnly: true}
            {{- end }}
            {{- if $admin }}
            - {name: admin, mountPath: /etc/balsa/admin, readOnly: true}
            {{- end }}
            {{- if $zones.enabled }}
            - {name: zone, mountPath: /etc/balsa/zone, readOnly: true}
            {{- end }}
            {{- if .Values.serviceAccountToken }}
            - {name: account, mountPath: /etc/balsa/account, readOnly: true}
            {{- end }}
      volumes:
        {{- if .Values.serviceAccountToken }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
        {{- end }}
        {{- if and $zones.enabled $zones.kubectlImage }}
        - {name: zone, emptyDir: {}}
        # Only the init container gets this token.
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
        {{- else if $zones.enabled }}
        # Kubernetes copies this label from the machine when it schedules the pod.
        - name: zone
          downwardAPI:
            items:
              - path: name
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
        {{- end }}
        - name: config
          configMap: {name: {{ .Release.Name }}}
        {{- with $admin }}
        - name: admin
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
