{{- $name := include "raftq.name" . }}
{{- $setup := dict "root" . "part" "setup" }}
# Certificates and tokens are made in the cluster, and kept in three secrets: for the nodes, for administrators, and for
# workers. A job does it at once, and a weekly one makes the certificates anew. The nodes notice by themselves.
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
    resourceNames: [{{ $name }}-nodes, {{ $name }}-admin, {{ $name }}-worker]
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
# A job can't be changed, so another one gets another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-setup-{{ include "raftq.setup" . | sha256sum | trunc 8 }}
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
    {{- range list "nodes" "admin" "worker" }}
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
    - { name: RAFTQ_SERVER, value: {{ include "raftq.servers" $root | quote }} }
  {{- include "raftq.container" $root | nindent 2 }}
  resources: {{ include "raftq.setupResources" $root }}
  volumeMounts:
    - { name: scripts, mountPath: /scripts }
    - { name: work, mountPath: /work }
    - { name: nodes, mountPath: /old/nodes }
    - { name: admin, mountPath: /old/admin }
    - { name: worker, mountPath: /old/worker }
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
