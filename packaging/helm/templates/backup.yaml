{{- if .Values.backup.enabled }}
{{- $name := include "raftq.name" . }}
{{- $backup := dict "root" . "part" "backup" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels: {{- include "raftq.labels" $backup | nindent 4 }}
  annotations:
    # `helm uninstall` keeps the backups, as it keeps the nodes' data.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources: { requests: { storage: {{ .Values.backup.size }} } }
---
# One at once and after each upgrade, which also lets the volume be made.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-backup-{{ include "raftq.backup" . | sha256sum | trunc 8 }}
  labels: {{- include "raftq.labels" $backup | nindent 4 }}
spec:
  {{- include "raftq.backup" . | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "raftq.labels" $backup | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- include "raftq.backup" . | nindent 6 }}
{{- end }}

{{- define "raftq.backup" -}}
backoffLimit: 6
ttlSecondsAfterFinished: 86400
template:
  {{- include "raftq.podTemplate" (dict "root" . "part" "backup" "base" (include "raftq.backupPod" .) "patch" .Values.backup.podTemplate) | nindent 2 }}
{{- end }}

{{- define "raftq.backupPod" -}}
{{- $name := include "raftq.name" . -}}
metadata:
  labels: {{- include "raftq.selector" (dict "root" . "part" "backup") | nindent 4 }}
spec:
  {{- include "raftq.pod" (dict "root" . "placement" .Values) | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: OnFailure
  containers:
    - name: backup
      image: {{ include "raftq.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [raftq]
      args: [cluster, backup, --into, /backup/{{ $name }}]
      env:
        {{- include "raftq.client" . | nindent 8 }}
        {{- with .Values.backup.then }}
        - { name: RAFTQ_BACKUP_THEN, value: {{ . | quote }} }
        {{- end }}
      {{- include "raftq.container" . | nindent 6 }}
      resources: {{ include "raftq.backupResources" . }}
      volumeMounts:
        - { name: access, mountPath: /access }
        - { name: backup, mountPath: /backup }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - name: access
      secret: { secretName: {{ $name }}-admin, defaultMode: 0440 }
    - name: backup
      persistentVolumeClaim: { claimName: {{ $name }}-backup }
    - name: tmp
      emptyDir: {}
{{- end }}
