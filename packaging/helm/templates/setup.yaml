{{- $name := include "raftq.name" . }}
{{- $setup := dict "root" . "part" "setup" }}
# Certificates and tokens are created in the cluster, and kept in secrets: one each for the nodes, for administrators, for each pool and
# relay, and for monitoring. A job runs for each revision, and a weekly one renews the certificates, which the nodes then reload.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-setup
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-setup
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [secrets], verbs: [create] }
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range include "raftq.secrets" . | fromJsonArray }}
      - {{ $name }}-{{ . }}
      {{- end }}
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-setup
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-setup }
subjects: [{ kind: ServiceAccount, name: {{ $name }}-setup, namespace: {{ .Release.Namespace }} }]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-setup
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
data:
  {{- (.Files.Glob "setup/*").AsConfig | nindent 2 }}
---
# A job cannot be changed, so its name depends on its pod. The revision makes every upgrade recreate missing secrets.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-setup-{{ print (include "raftq.setup" .) .Release.Revision | sha256sum | trunc 8 }}
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 86400
  template: {{- include "raftq.setup" . | nindent 4 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob is limited to 52 characters. Cutting the end keeps the names of two releases distinct.
  name: {{ printf "%s-certificates" $name | trunc 52 }}
  labels: {{- include "raftq.labels" $setup | nindent 4 }}
spec:
  schedule: "23 4 * * 0"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 5
      template: {{- include "raftq.setup" . | nindent 8 }}

{{/* The permissions of all tokens except the administrator's, as JSON, by the part that ends the name of their secret. */}}
{{- define "raftq.tokens" -}}
{{- $tokens := dict }}
{{- $isMonitored := (.Values.monitoring | default dict).enabled }}
{{- range $part, $pool := include "raftq.pools" . | fromJson }}
{{- $_ := set $tokens $part (merge (dict "queues" $pool.queues) ($pool.token | default dict) (dict "user" $part "roles" (list "work"))) }}
{{- $isMonitored = or $isMonitored $pool.autoscaling }}
{{- end }}
{{- range $part, $relay := include "raftq.relays" . | fromJson }}
{{- $_ := set $tokens $part (dict "user" $relay.token.user "roles" (list "submit") "queues" $relay.queues) }}
{{- end }}
{{- if $isMonitored }}{{ $_ := set $tokens "monitor" (dict "user" "monitor" "roles" (list "read") "queues" (list "*")) }}{{ end }}
{{- toJson $tokens }}
{{- end }}

{{- define "raftq.secrets" -}}
{{ include "raftq.tokens" . | fromJson | keys | sortAlpha | concat (list "nodes" "admin") | toJson }}
{{- end }}

{{- define "raftq.setup" -}}
{{- $name := include "raftq.name" . }}
metadata:
  labels: {{- include "raftq.selector" (dict "root" . "part" "setup") | nindent 4 }}
spec:
  {{- include "raftq.pod" (dict "root" . "placement" .Values) | nindent 2 }}
  serviceAccountName: {{ $name }}-setup
  restartPolicy: OnFailure
  initContainers:
    {{- include "raftq.make" (dict "root" . "what" "certificates") | nindent 4 }}
    {{- include "raftq.apply" (dict "root" . "what" "certificates") | nindent 4 }}
    {{- include "raftq.make" (dict "root" . "what" "tokens") | nindent 4 }}
  containers:
    {{- include "raftq.apply" (dict "root" . "what" "tokens") | nindent 4 }}
  volumes:
    - name: scripts
      configMap: { name: {{ $name }}-setup }
    - name: work
      emptyDir: { medium: Memory }
    {{- range include "raftq.secrets" . | fromJsonArray }}
    - name: {{ . }}
      secret: { secretName: {{ $name }}-{{ . }}, optional: true, defaultMode: 0440 }
    {{- end }}
{{- end }}

{{- define "raftq.make" -}}
{{- $root := .root }}
- name: make-{{ .what }}
  image: {{ include "raftq.image" $root }}
  imagePullPolicy: {{ $root.Values.image.pullPolicy }}
  command: [sh, /scripts/{{ .what }}]
  env:
    - { name: NAME, value: {{ include "raftq.name" $root }} }
    - { name: IDS, value: {{ include "raftq.ids" $root | quote }} }
    - { name: NAMES, value: {{ include "raftq.hostNames" $root | quote }} }
    - name: TOKENS
      value: |
        {{- range $part, $token := include "raftq.tokens" $root | fromJson }}
        {{ $part }} {{ $token.user }} {{ join "," $token.roles }} {{ join "," $token.queues }}
        {{- end }}
    - { name: RAFTQ_SERVER, value: {{ include "raftq.servers" $root | quote }} }
  {{- include "raftq.container" $root | nindent 2 }}
  resources: {{ include "raftq.setupResources" $root }}
  volumeMounts:
    - { name: scripts, mountPath: /scripts }
    - { name: work, mountPath: /work }
    {{- range include "raftq.secrets" $root | fromJsonArray }}
    - { name: {{ . }}, mountPath: /old/{{ . }} }
    {{- end }}
{{- end }}

{{- define "raftq.apply" -}}
- name: keep-{{ .what }}
  image: {{ .root.Values.setup.kubectlImage }}
  args: [apply, --server-side, --force-conflicts, --filename=/work/{{ .what }}.yaml]
  env:
    - { name: HOME, value: /work }
  {{- include "raftq.container" .root | nindent 2 }}
  resources: {{ include "raftq.setupResources" .root }}
  volumeMounts:
    - { name: work, mountPath: /work }
{{- end }}
