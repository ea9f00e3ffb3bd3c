{{- if (.Values.zones).enabled }}
{{- if .Values.zones.kubectlImage }}
{{- $role := printf "balsa:%s:%s" .Release.Namespace .Release.Name }}
# Lets an init container read the zone label of its machine.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-zone
  labels: {{- include "balsa.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-zone, namespace: {{ quote .Release.Namespace }}}
{{- else if semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "before Kubernetes 1.35, pods have no zone label: set zones.kubectlImage to an image with sh and kubectl" }}
{{- end }}
{{- end }}
