{{- /*
Scales pools with KEDA, which reads GET /v1/demand. That route leaves out paused queues, and jobs that wait for a time, a dependency
or a limit.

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

{{- $kinds := $pool.autoscaling.kinds }}
{{- if include "raftq.runsCommands" $worker }}{{ $kinds = list "exec" "sleep" }}{{ end }}
{{- $url := printf "https://%s-api.%s.svc:7401/v1/demand?exact=true&workers=%s-%s-&queues=%s" $name $.Release.Namespace $name $part (join "," $pool.queues | urlquery) }}
{{- with $kinds }}{{ $url = printf "%s&kinds=%s" $url (join "," . | urlquery) }}{{ end }}
{{- $fitting := include "raftq.fittingDemand" (dict "part" $part "pool" $pool "worker" $worker) }}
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
      # The number of pods. GJSON cannot add, so the formula counts the jobs of the first shape, and one job for each other shape.
      # Without waiting jobs, 1 keeps the pool as it is. `busy` would add pods during a rollout, because it includes stopping pods.
      formula: "shapes > 0 ? busy + ceil((jobs + shapes - 1) / {{ int $pool.slots }}) : (busy > 0 ? 1 : 0)"
      target: "1"
      metricType: AverageValue
  triggers:
    {{- range $trigger, $path := dict "busy" (printf "%s|#" $busy) "shapes" (printf "%s|#" $fitting) "jobs" (printf "[%s|0.jobs,!0].0" $fitting) }}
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

{{- /*
The GJSON path of the entries of `demand` that fit a pod: dict "part" "worker" "pool" $pool "worker" CONTAINER
`[PATH,!0].0` is PATH, or 0 if it is missing.
*/}}
{{- define "raftq.fittingDemand" -}}
{{- $flags := concat .worker.command .worker.args | join " " }}
{{- $conditions := list }}
{{- if include "raftq.runsCommands" .worker }}
  {{- range $need, $amount := include "raftq.capacity" . | fromJson }}
    {{- $conditions = append $conditions (printf "needs.%s<=%s" $need $amount) }}
  {{- end }}
{{- end }}

{{- /* The named resources, with an empty amount for a label. */}}
{{- $offered := dict }}
{{- range regexFindAll "--resource[= ][^ ]+" $flags -1 }}
  {{- $pair := substr (len "--resource=") (len .) . | splitn "=" 2 }}
  {{- $_ := set $offered $pair._0 ($pair._1 | default "") }}
{{- end }}
{{- range $resource, $amount := dig "resources" "limits" dict .worker }}
  {{- if or (hasSuffix "/gpu" $resource) (hasPrefix "nvidia.com/mig-" $resource) }}{{ $_ := set $offered "gpu" (toString $amount) }}{{ end }}
{{- end }}
{{- if and (contains "--gpus" $flags) (not $offered.gpu) }}
  {{- fail (printf "cannot autoscale %s: KEDA must know how many GPUs a pod offers; set a limit such as nvidia.com/gpu" .part) }}
{{- else if and (include "raftq.runsCommands" .worker) (not (contains "--gpus" $flags)) }}
  {{- $_ := unset $offered "gpu" }}
{{- end }}
{{- if contains "--gpu-jobs-only" $flags }}{{ $conditions = append $conditions "resources.gpu>0" }}{{ end }}

{{- $missing := "[resources,!{}].0|@keys" }}
{{- range $resource, $amount := $offered }}
  {{- $missing = printf "%s|#(!=%q)#" $missing $resource }}
  {{- if $amount }}{{ $conditions = append $conditions (printf "[resources.%s,!0].0<=%s" (replace "." "\\." $resource) $amount) }}{{ end }}
{{- end }}
{{- $conditions = append $conditions (printf "[%s|#].0==0" $missing) -}}
demand{{ range $conditions }}|#({{ . }})#{{ end }}
{{- end }}
