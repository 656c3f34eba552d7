{{/* The names of all objects begin so. That of a node's pod is part of its address. */}}
{{- define "raftq.name" -}}
{{- if contains "raftq" .Release.Name }}{{ .Release.Name | trunc 40 | trimSuffix "-" }}{{ else }}{{ printf "%s-raftq" (.Release.Name | trunc 34 | trimSuffix "-") }}{{ end }}
{{- end }}

{{/* dict "root" . "part" "node" */}}
{{- define "raftq.selector" -}}
app.kubernetes.io/name: raftq
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .part }}
{{- end }}

{{- define "raftq.labels" -}}
{{ include "raftq.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version }}
{{- end }}

{{- define "raftq.image" -}}
{{- $repository := required "image.repository: name the image that packaging/container/Dockerfile makes, in a registry that the cluster reaches" .Values.image.repository }}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- end }}

{{/* Converts a Kubernetes quantity such as 10Gi or 500M to whole MiB, which raftq calls MB. */}}
{{- define "raftq.megabytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $bytes := get $units $unit | required (printf "invalid size '%s': expected a quantity such as 10Gi" .) }}
{{- divf (mulf (trimSuffix $unit .) $bytes) 1048576 | floor | int64 }}
{{- end }}

{{/* The id of the node in the pod with this number: dict "root" . "pod" 0 */}}
{{- define "raftq.id" -}}
{{ get .root.Values.ids (toString .pod) | default (add1 .pod) }}
{{- end }}

{{/* For five pods, so that a further one changes nothing for the others. */}}
{{- define "raftq.ids" -}}
{{- $ids := list }}
{{- range $pod := until 5 }}{{ $ids = append $ids (include "raftq.id" (dict "root" $ "pod" $pod)) }}{{ end }}
{{- $ids | join " " }}
{{- end }}

{{- define "raftq.host" -}}
{{ include "raftq.name" .root }}-{{ .pod }}.{{ include "raftq.name" .root }}.{{ .root.Release.Namespace }}.svc
{{- end }}

{{/* Every name that resolves to a node: each service and each of five pods, from the short to the fully qualified form. */}}
{{- define "raftq.hostNames" -}}
{{- $name := include "raftq.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $shortNames := list $name (printf "%s-api" $name) }}
{{- range $pod := until 5 }}{{ $shortNames = append $shortNames (printf "%s-%d.%s" $name $pod $name) }}{{ end }}
{{- $names := list }}
{{- range $short := $shortNames }}
{{- $qualified := printf "%s.%s.svc" $short $namespace }}
{{- $names = concat $names (list $short (printf "%s.%s" $short $namespace) $qualified (printf "%s.%s" $qualified (include "raftq.clusterDomain" $))) }}
{{- end }}
{{- concat $names .Values.hosts | uniq | join " " }}
{{- end }}

{{/* Repeats the default, because `helm upgrade --reuse-values` omits values that the installed chart did not have. */}}
{{- define "raftq.clusterDomain" -}}
{{ .Values.clusterDomain | default "cluster.local" | trimSuffix "." }}
{{- end }}

{{/* Takes the values of the nodes or of a pool. The default repeats values.yaml for `helm upgrade --reuse-values`. */}}
{{- define "raftq.gracePeriod" -}}
{{ .terminationGracePeriodSeconds | default 60 | int }}
{{- end }}

{{/* Every majority of five includes one of the first three nodes. Naming the others would restart all workers when they come or go. */}}
{{- define "raftq.servers" -}}
{{- $servers := list }}
{{- range $pod := until (min 3 .Values.replicas | int) }}
{{- $servers = append $servers (printf "%s:7401" (include "raftq.host" (dict "root" $ "pod" $pod))) }}
{{- end }}
{{- $servers | join "," }}
{{- end }}

{{/* How `raftq` reaches the cluster, with the secret that is mounted at /access. */}}
{{- define "raftq.client" -}}
- { name: RAFTQ_SERVER, value: {{ include "raftq.servers" . | quote }} }
- { name: RAFTQ_CA, value: /access/api-ca.pem }
- { name: RAFTQ_TOKEN_FILE, value: /access/token }
{{- end }}

{{/*
Settings that every pod needs: dict "root" . "placement" .Values, where "placement" holds nodeSelector and tolerations.
Service links are disabled because their variables would start with RAFTQ_.
*/}}
{{- define "raftq.pod" -}}
enableServiceLinks: false
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .placement.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .placement.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- with .root.Values.user }}
  runAsUser: {{ int . }}
  runAsGroup: {{ int . }}
  fsGroup: {{ int . }}
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "raftq.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/*
Resources of the short-lived containers. A namespace quota rejects any pod that has a container without them.
These defaults repeat values.yaml for `helm upgrade --reuse-values`.
*/}}
{{- define "raftq.setupResources" -}}
{{ .Values.setup.resources | default (dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (dict "memory" "256Mi")) | toJson }}
{{- end }}

{{/* Verifying a backup loads all unfinished jobs, as a node does, so the limits default to the limits of the nodes. */}}
{{- define "raftq.backupResources" -}}
{{- $resources := .Values.backup.resources | default (dict "requests" (dict "cpu" "50m" "memory" "128Mi")) }}
{{- merge (deepCopy $resources) (pick (.Values.resources | default dict) "limits" | deepCopy) | toJson }}
{{- end }}
