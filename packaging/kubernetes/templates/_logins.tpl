{{/*
Whether clients must log in, and the first administrator. The StatefulSet's annotations say what earlier revisions of the release did.
*/}}
{{- define "balsa.annotations" -}}
{{ dig "metadata" "annotations" dict (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) | toJson }}
{{- end }}

{{/* The secret with the administrator's password. Empty unless the chart has set up this cluster with permissions on. */}}
{{- define "balsa.adminSecret" -}}
{{- $before := include "balsa.annotations" . | fromJson }}
{{- if or (get $before "balsa/admin-secret") (not (or $before .Values.insecure (regexMatch `(?m)^\s*initial_administrator\b` .Values.settings))) -}}
{{ coalesce .Values.adminSecret (get $before "balsa/admin-secret") (printf "%s-admin" .Release.Name) }}
{{- end }}
{{- end }}

{{/* Refuses an upgrade after which the nodes would refuse the clients that they serve now. */}}
{{- define "balsa.checkLogins" -}}
{{- $before := include "balsa.annotations" . | fromJson }}
{{- $areRequired := eq (get $before "balsa/logins") "required" }}
{{- if and $before (not (or $areRequired .Values.insecure .Values.permissionsOn)) }}
{{- fail "the nodes would refuse clients without a login. Either turn permissions on with `balsa rights on` and then set permissionsOn=true, or set insecure=true if the network is trusted. See `balsa manual upgrade`" }}
{{- end }}
{{- end }}

{{/* The variables with which a container logs in: as the user in `secret`, or else as the chart's administrator. */}}
{{- define "balsa.login" -}}
{{- $admin := include "balsa.adminSecret" .root }}
{{- if .secret -}}
- {name: BALSA_USER, valueFrom: {secretKeyRef: {name: {{ quote .secret }}, key: username}}}
- {name: BALSA_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote .secret }}, key: password}}}
{{- else if $admin -}}
- {name: BALSA_USER, value: admin}
- {name: BALSA_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote $admin }}, key: password}}}
{{- end }}
{{- end }}

{{/* The names under which Kubernetes resolves a pod's services, for HTTP without TLS. */}}
{{- define "balsa.hostNames" -}}
{{- $names := list }}
{{- $namespace := .Release.Namespace }}
{{- range $service := list .Release.Name (printf "%s-nodes" .Release.Name) (printf "$(POD_NAME).%s-nodes" .Release.Name) "$(POD_NAME)" }}
{{- range list "" (printf ".%s" $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.%s" $namespace $.Values.clusterDomain) }}
{{- $names = append $names (print $service .) }}
{{- end }}
{{- end }}
{{- join "," $names }}
{{- end }}
