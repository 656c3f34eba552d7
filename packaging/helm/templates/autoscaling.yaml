{{- /*
Scales pools with KEDA, which reads GET /v1/demand. That route leaves out paused queues, jobs that wait for a time, a dependency
or a limit, and jobs that don't fit a pod.

A Deployment removes any of its pods, busy or not. A pool therefore only grows, until it is entirely idle and KEDA scales it to zero.
*/}}
{{- $name := include "raftq.name" . }}
{{- $pools := include "raftq.pools" . | fromJson }}
{{- range $part, $pool := $pools }}
{{- if $pool.autoscaling }}
{{- $context := dict "root" $ "part" $part "pool" $pool }}
{{- $pod := (include "raftq.poolPod" $context | fromYaml).spec }}
{{- $worker := first $pod.containers }}

{{- /* A worker's name must begin with its pod's name. By default, it begins with the hostname. */}}
{{- $nameFlag := concat $worker.command $worker.args | join " " | regexFind "--name[= ][^ ]+" }}
{{- if and (or $nameFlag $pod.hostNetwork $pod.hostname) (not (regexMatch "^--name.\\$\\(POD_NAME\\)" $nameFlag)) }}
{{- fail (printf "cannot autoscale %s: KEDA would remove busy pods, because the workers are not named after them; pass --name=$(POD_NAME)" $part) }}
{{- end }}

{{- /* The prefix of the pool `gpu` also matches the workers of `gpu-large`. */}}
{{- $busy := "busy_workers" }}
{{- range $other, $_ := $pools }}
{{- if hasPrefix (printf "%s-" $part) $other }}{{ $busy = printf "%s|#(!%%\"%s-%s-*\")#" $busy $name $other }}{{ end }}
{{- end }}

{{- $url := printf "https://%s-api.%s.svc:7401/v1/demand?workers=%s-%s-" $name $.Release.Namespace $name $part }}
{{- range $parameter, $value := include "raftq.demandQuery" (dict "part" $part "pool" $pool "worker" $worker) | fromJson }}
{{- if $value }}{{ $url = printf "%s&%s=%s" $url $parameter (urlquery $value) }}{{ end }}
{{- end }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}-{{ $part }}
  labels: {{- include "raftq.labels" $context | nindent 4 }}
spec:
  secretTargetRef:
    - { parameter: token, name: {{ $name }}-monitor, key: token }
    - { parameter: ca, name: {{ $name }}-monitor, key: api-ca.pem }
    - { parameter: cert, name: {{ $name }}-monitor, key: unused.pem }
    - { parameter: key, name: {{ $name }}-monitor, key: unused.key }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name }}-{{ $part }}
  labels: {{- include "raftq.labels" $context | nindent 4 }}
spec:
  scaleTargetRef: { name: {{ $name }}-{{ $part }} }
  minReplicaCount: 0
  maxReplicaCount: {{ int $pool.autoscaling.maxReplicas }}
  pollingInterval: 10
  cooldownPeriod: {{ $pool.autoscaling.idleSeconds | default 300 | int }}
  advanced:
    horizontalPodAutoscalerConfig:
      # The default name has a prefix, and can exceed 63 characters.
      name: {{ $name }}-{{ $part }}
      behavior:
        scaleDown: { selectPolicy: Disabled }
    scalingModifiers:
      # The number of pods. Without waiting jobs, 1 keeps the pool as it is.
      # `busy` would add pods during a rollout, because it includes stopping pods.
      formula: "needed > 0 ? busy + needed : (busy > 0 ? 1 : 0)"
      target: "1"
      metricType: AverageValue
  triggers:
    {{- range $trigger, $path := dict "busy" (printf "%s|#" $busy) "needed" "workers_needed" }}
    - name: {{ $trigger }}
      type: metrics-api
      metadata:
        url: {{ $url | quote }}
        valueLocation: {{ $path | quote }}
        authModes: bearer,tls
      authenticationRef: { name: {{ $name }}-{{ $part }} }
    {{- end }}
{{- end }}
{{- end }}

{{- /* The parameters that describe a pod's worker to GET /v1/demand, as JSON: dict "part" "worker" "pool" $pool "worker" CONTAINER */}}
{{- define "raftq.demandQuery" -}}
{{- $flags := concat .worker.command .worker.args | join " " }}
{{- $runsCommands := include "raftq.runsCommands" .worker }}
{{- /* The kind of a Python function's jobs is its name with a prefix. */}}
{{- $kinds := list }}
{{- range .pool.autoscaling.kinds }}{{ $kinds = append (append $kinds .) (printf "python:%s" (trimPrefix "python:" .)) }}{{ end }}
{{- if $runsCommands }}{{ $kinds = list "exec" "exec_as" "exec_to_files" "sleep" }}{{ end }}

{{- $query := dict "queues" (join "," .pool.queues) "kinds" (uniq $kinds | join ",") "slots" (int .pool.slots | toString) }}
{{- if $runsCommands }}
  {{- $_ := mergeOverwrite $query (include "raftq.capacity" . | fromJson) }}
{{- else if regexMatch "--slots[= ][0-9]" $flags }}
  {{- fail (printf "cannot autoscale %s: KEDA would not know of --slots; set slots, and pass --slots=$(POOL_SLOTS)" .part) }}
{{- end }}
{{- $_ := set $query "gpu_jobs_only" (contains "--gpu-jobs-only" $flags) }}

{{- $resources := list }}
{{- range regexFindAll "--resource[= ][^ ]+" $flags -1 }}{{ $resources = append $resources (substr (len "--resource=") (len .) .) }}{{ end }}
{{- $gpus := "" }}
{{- range $resource, $amount := dig "resources" "limits" dict .worker }}
  {{- if or (hasSuffix "/gpu" $resource) (hasPrefix "nvidia.com/mig-" $resource) }}{{ $gpus = toString $amount }}{{ end }}
{{- end }}
{{- if and (contains "--gpus" $flags) (not $gpus) }}
  {{- fail (printf "cannot autoscale %s: KEDA must know how many GPUs a pod offers; set a limit such as nvidia.com/gpu" .part) }}
{{- else if and $gpus (or (contains "--gpus" $flags) (not $runsCommands)) }}
  {{- $resources = append $resources (printf "gpu=%s" $gpus) }}
{{- end }}
{{- set $query "resources" (join "," $resources) | toJson }}
{{- end }}
