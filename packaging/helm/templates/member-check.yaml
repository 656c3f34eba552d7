{{- /*
Stops an upgrade or a rollback that would delete the pod of a member, or give it another ID. Three nodes of five still form a majority
and report that they are ready, but the next restart stops all writes.

Helm stores the hooks of a rollback long before it runs them, and `lookup` finds nothing under `helm template`, so the hook always runs,
and reads the installed settings from the nodes' ConfigMap. The StatefulSet's count is higher if someone has scaled it by hand.
*/}}
{{- $name := include "raftq.name" . }}
{{- $check := dict "root" . "part" "member-check" }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
apiVersion: batch/v1
kind: Job
metadata:
  # Helm's error message shows little more than this name, so the name states the condition.
  name: {{ $name }}-keeps-all-members
  labels: {{- include "raftq.labels" $check | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "raftq.selector" $check | nindent 8 }}
    spec:
      {{- include "raftq.pod" (dict "root" . "placement" .Values) | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          image: {{ include "raftq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [sh, -c, {{ .Files.Get "checks/members" | quote }}]
          env:
            {{- include "raftq.client" . | nindent 12 }}
            - { name: NAME, value: {{ $name }} }
            - { name: REPLICAS, value: {{ .Values.replicas | quote }} }
            - { name: IDS, value: {{ include "raftq.ids" . | quote }} }
            - { name: INSTALLED, value: {{ $installed | quote }} }
          {{- include "raftq.container" . | nindent 10 }}
          resources: {{ include "raftq.setupResources" . }}
          volumeMounts:
            - { name: access, mountPath: /access }
            - { name: installed, mountPath: /installed }
      # Argo CD also runs this hook on installation, when neither exists.
      volumes:
        - name: access
          secret: { secretName: {{ $name }}-admin, optional: true, defaultMode: 0440 }
        - name: installed
          configMap: { name: {{ $name }}, optional: true }
