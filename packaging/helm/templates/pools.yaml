{{- range $part, $pool := include "raftq.pools" . | fromJson }}
{{- $name := printf "%s-%s" (include "raftq.name" $) $part }}
{{- $context := dict "root" $ "part" $part "pool" $pool }}
{{- if gt (len $name) 57 }}
{{- fail (printf "cannot create %s: Kubernetes would cut this name in the names of its pods; shorten the pool's name" $name) }}
{{- end }}
{{- $replicas := "" }}
{{- if and $pool.replicas (not $pool.autoscaling) }}
{{- $replicas = int $pool.replicas | toString }}
{{- else }}
{{- $replicas = include "raftq.inheritedReplicas" (lookup "apps/v1" "Deployment" $.Release.Namespace $name) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "raftq.labels" $context | nindent 4 }}
  {{- if not $replicas }}
  annotations: { raftq/replicas: omitted }
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  # Workers have no readiness probe. Without this, pods that fail at startup would replace the ones that work.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "raftq.selector" $context | nindent 6 }}
  template: {{- include "raftq.poolPod" $context | nindent 4 }}
{{- end }}

{{- /*
Takes an installed Deployment whose count the values no longer set, and prints its count if omitting the field would reset it to 1.
That is the case if the previous manifest had the field, unless server-side apply has since passed the field to an autoscaler.
*/}}
{{- define "raftq.inheritedReplicas" -}}
{{- if and . (not (dig "metadata" "annotations" "raftq/replicas" "" .)) }}
  {{- $isOwned := true }}
  {{- range .metadata.managedFields }}
    {{- if and (eq .operation "Apply") (hasKey (dig "fieldsV1" "f:spec" dict .) "f:selector") }}
      {{- $isOwned = hasKey (get .fieldsV1 "f:spec") "f:replicas" }}
    {{- end }}
  {{- end }}
  {{- if $isOwned }}{{ .spec.replicas }}{{ end }}
{{- end }}
{{- end }}
