{{/*
Refuses an upgrade that would restart a second node while one is down. Kubernetes restarts parallel pods from the highest number
down, and does not look at lower ones. So only the highest pod may be down, or all of them.
*/}}
{{- define "balsa.checkRestart" -}}
{{- $release := .root.Release }}
{{- $set := lookup "apps/v1" "StatefulSet" $release.Namespace $release.Name }}
{{- if and $set (ne (toString .root.Values.restartPods) "false") }}
{{- $restarts := or (ne (dig "metadata" "annotations" "checksum/pods" "" $set) .checksum) (eq $set.spec.updateStrategy.type "OnDelete") }}
{{- $count := int $set.spec.replicas }}
{{- $down := list }}
{{- range until $count }}
{{- $name := printf "%s-%d" $release.Name . }}
{{- $pod := lookup "v1" "Pod" $release.Namespace $name }}
{{- $ready := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if or (not $ready) (dig "metadata" "deletionTimestamp" "" $pod) }}
{{- $down = append $down $name }}
{{- end }}
{{- end }}
{{- if and $restarts (without $down (printf "%s-%d" $release.Name (sub $count 1))) (lt (len $down) $count) }}
{{- fail (printf "not ready: %s. Restarting the other pods now could cost the majority. Wait for them, or add --set restartPods=false and delete the pods yourself, these first" (join ", " $down)) }}
{{- end }}
{{- end }}
{{- end }}
