{{- $external := default dict .Values.external }}
{{- if $external.host }}
{{- if not (regexMatch `^[A-Za-z0-9.-]+$` (replace "%d" "0" $external.host)) }}
{{- fail "external.host must be a host name without a port, such as balsa-%d.example.org" }}
{{- end }}
{{- if not (or $external.firstNodePort (contains "%d" $external.host)) }}
{{- fail "each node needs its own address: put %d into external.host, or set external.firstNodePort" }}
{{- end }}
{{- if not (or $external.firstNodePort $external.sourceRanges) }}
{{- fail "a load balancer may be public: list the clients' networks in external.sourceRanges" }}
{{- end }}
{{- if and $external.firstNodePort $external.sourceRanges }}
{{- fail "external.sourceRanges does not apply to node ports: use a firewall" }}
{{- end }}
{{- $target := ternary 7400 7402 (empty $external.listener) }}
{{- range $pod := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $pod }}
  labels: {{- include "balsa.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ toString $value | replace "%d" (toString $pod) | quote }}
    {{- end }}
  {{- end }}
spec:
  # Like the pod's own name: a node may lead partitions before Kubernetes finds it ready.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ $pod }}
  {{- if $external.firstNodePort }}
  type: NodePort
  ports:
    - {name: client, port: 7400, targetPort: {{ $target }}, nodePort: {{ add $external.firstNodePort $pod }}}
  {{- else }}
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  ports:
    - {name: client, port: 7400, targetPort: {{ $target }}}
  {{- end }}
{{- end }}
{{- end }}
