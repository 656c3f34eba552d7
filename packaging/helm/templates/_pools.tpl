{{/*
The worker pools as JSON, by the part that ends the names of their objects: `worker`, and `pool-NAME` for each entry of `pools`.
A pool with `replicas: 0` has no objects.
*/}}
{{- define "raftq.pools" -}}
{{- $defaults := dict "slots" 1 "scratch" "10Gi" "resources" (dict "requests" (dict "cpu" "1" "memory" "1Gi") "limits" (dict "memory" "1Gi")) }}
{{- $all := dict "worker" (and .Values.worker (merge (deepCopy .Values.worker) (pick $defaults "slots"))) }}
{{- range $name, $pool := .Values.pools }}
  {{- if $pool }}
    {{- $_ := set $all (printf "pool-%s" $name) (merge (deepCopy $pool) (omit $defaults (ternary "resources" "" (kindIs "map" $pool.resources)) | deepCopy)) }}
  {{- end }}
{{- end }}
{{- $pools := dict }}
{{- range $part, $pool := $all }}
  {{- if and $pool (or $pool.autoscaling (ne (toString $pool.replicas) "0")) }}
    {{- $_ := set $pools $part $pool }}
  {{- end }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{/* The pod template of a pool: dict "root" . "part" "worker" "pool" $pool */}}
{{- define "raftq.poolPod" -}}
{{- $pod := include "raftq.podTemplate" (dict "root" .root "part" .part "base" (include "raftq.poolBase" .) "patch" .pool.podTemplate) | fromYaml }}
{{- $worker := first $pod.spec.containers }}
{{- $runsCommands := include "raftq.runsCommands" $worker }}

{{- /* The rest of the time is for interrupting the remaining jobs and reporting them. */}}
{{- $margin := add (ternary 15 40 (not (empty $runsCommands))) (dig "lifecycle" "preStop" "sleep" "seconds" 0 $worker) }}
{{- $grace := max 0 (sub $pod.spec.terminationGracePeriodSeconds $margin) }}

{{- if $runsCommands }}
  {{- $given := list }}
  {{- range $worker.args }}{{ $given = append $given (regexFind "^(--[a-z-]+|-[a-z])" .) }}{{ end }}
  {{- range $flag, $setting := dict "--queue" "queues" "-q" "queues" "--slots" "slots" }}
    {{- if has $flag $given }}
      {{- fail (printf "cannot create %s: the chart passes %s itself; remove it from args, and set %s instead" $.part $flag $setting) }}
    {{- end }}
  {{- end }}

  {{- $defaults := dict "--scratch-dir" "/tmp/raftq" "--grace" (printf "%ds" $grace) }}
  {{- if .pool.autoscaling }}
    {{- range list "--cores" "--ram" "--disk" "--kinds" "--max-time" }}
      {{- if has . $given }}
        {{- fail (printf "cannot autoscale %s: KEDA would not know of %s; remove it from args, and limit a pod with resources and scratch" $.part .) }}
      {{- end }}
    {{- end }}
    {{- $capacity := include "raftq.capacity" (dict "part" .part "pool" .pool "worker" $worker) | fromJson }}
    {{- $_ := merge $defaults (dict "--cores" $capacity.cores "--ram" $capacity.ram_mb "--disk" $capacity.disk_mb) }}
  {{- else if .pool.scratch }}
    {{- /* The volume reports the host's free space, but the pod is evicted if it exceeds the size limit. */}}
    {{- $_ := set $defaults "--disk" (include "raftq.megabytes" .pool.scratch) }}
  {{- end }}

  {{- /* `raftq worker` rejects most repeated flags. */}}
  {{- $args := list (printf "--queue=%s" (join "," .pool.queues)) (printf "--slots=%d" (int .pool.slots)) }}
  {{- range $flag, $value := $defaults }}
    {{- if not (has $flag $given) }}{{ $args = append $args (printf "%s=%s" $flag $value) }}{{ end }}
  {{- end }}
  {{- $_ := set $worker "args" (concat $args ($worker.args | default list)) }}
{{- else }}
  {{- $settings := list }}
  {{- range $name, $value := dict "POOL_QUEUES" (join "," .pool.queues) "POOL_SLOTS" (int .pool.slots) "POOL_GRACE_SECONDS" $grace }}
    {{- $settings = append $settings (dict "name" $name "value" (toString $value)) }}
  {{- end }}
  {{- $_ := set $worker "env" (concat $settings $worker.env) }}
{{- end }}
{{- toYaml $pod }}
{{- end }}

{{/* Prints something if this container's command ends with `raftq worker`. Any other command is a program that uses a client library. */}}
{{- define "raftq.runsCommands" -}}
{{- $words := concat .command (.args | default list) | join "\n" | replace "-m\nraftq\n" "" }}
{{- if regexMatch "(^|[\n/])raftq\nworker(\n|$)" $words }}
  {{- if not (regexMatch "raftq\nworker$" (join "\n" .command)) }}
    {{- fail "cannot pass a pool's settings to `raftq worker`; end the command with these two words, and move their flags to args" }}
  {{- end }}yes
{{- end }}
{{- end }}

{{/*
What `raftq worker` offers in an autoscaled pool, as JSON: dict "part" "worker" "pool" $pool "worker" CONTAINER
The worker and KEDA must agree on which jobs fit, so both get these figures instead of looking at the machine.
*/}}
{{- define "raftq.capacity" -}}
{{- $amounts := merge dict (dig "resources" "limits" dict .worker) (dig "resources" "requests" dict .worker) }}
{{- if not (and $amounts.cpu $amounts.memory .pool.scratch) }}
  {{- fail (printf "cannot autoscale %s: KEDA must know which jobs fit a pod; set cpu and memory in resources, and scratch" .part) }}
{{- end }}
{{- $cpu := toString $amounts.cpu }}
{{- $cores := divf (trimSuffix "m" $cpu) (ternary 1000 1 (hasSuffix "m" $cpu)) }}
{{- dict "cores" (toString $cores) "ram_mb" (include "raftq.megabytes" (toString $amounts.memory)) "disk_mb" (include "raftq.megabytes" .pool.scratch) | toJson }}
{{- end }}

{{- define "raftq.poolBase" -}}
metadata:
  labels: {{- include "raftq.labels" . | nindent 4 }}
spec:
  {{- include "raftq.pod" (dict "root" .root "placement" .pool) | nindent 2 }}
  automountServiceAccountToken: false
  # So there is a process that reaps what commands leave behind.
  shareProcessNamespace: true
  terminationGracePeriodSeconds: {{ include "raftq.gracePeriod" .pool }}
  containers:
    - name: worker
      image: {{ .pool.image | default (include "raftq.image" .root) }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      command: {{ .pool.command | default (list "raftq" "worker") | toJson }}
      args: {{ .pool.args | default list | toJson }}
      env:
        {{- include "raftq.client" .root | nindent 8 }}
        - { name: HOME, value: /tmp }
        - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
      {{- include "raftq.container" .root | nindent 6 }}
      resources: {{ toJson .pool.resources }}
      volumeMounts:
        - { name: access, mountPath: /access }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - name: access
      secret: { secretName: {{ include "raftq.name" .root }}-{{ .part }}, defaultMode: 0440 }
    - name: tmp
      emptyDir: {{ if .pool.scratch }}{ sizeLimit: {{ .pool.scratch | quote }} }{{ else }}{}{{ end }}
{{- end }}
