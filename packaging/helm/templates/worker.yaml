{{- if .Values.worker.replicas }}
{{- $name := include "raftq.name" . }}
{{- $worker := dict "root" . "part" "worker" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-worker
  labels: {{- include "raftq.labels" $worker | nindent 4 }}
spec:
  replicas: {{ .Values.worker.replicas }}
  selector:
    matchLabels: {{- include "raftq.selector" $worker | nindent 6 }}
  template:
    metadata:
      labels: {{- include "raftq.labels" $worker | nindent 8 }}
    spec:
      {{- include "raftq.pod" (dict "root" . "placement" .Values.worker) | nindent 6 }}
      automountServiceAccountToken: false
      # So there is a process that reaps what commands leave behind.
      shareProcessNamespace: true
      # A worker stops its commands and gives their jobs back.
      terminationGracePeriodSeconds: {{ include "raftq.gracePeriod" .Values.worker }}
      containers:
        - name: worker
          image: {{ .Values.worker.image | default (include "raftq.image" .) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [raftq, worker]
          args:
            - --queue={{ .Values.worker.queues | join "," }}
            - --slots={{ .Values.worker.slots }}
            - --scratch-dir=/tmp/raftq
            {{- if and .Values.worker.scratch (not (regexMatch "(^| )--disk" (join " " .Values.worker.args))) }}
            # The volume reports the host's free space, but the pod is evicted if it exceeds the size limit.
            - --disk={{ include "raftq.megabytes" .Values.worker.scratch }}
            {{- end }}
            {{- range .Values.worker.args }}
            - {{ . | quote }}
            {{- end }}
          env:
            {{- include "raftq.client" . | nindent 12 }}
            - { name: HOME, value: /tmp }
          {{- include "raftq.container" . | nindent 10 }}
          resources: {{ toJson .Values.worker.resources }}
          volumeMounts:
            - { name: access, mountPath: /access }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: access
          secret: { secretName: {{ $name }}-worker, defaultMode: 0440 }
        - name: tmp
          emptyDir: { sizeLimit: {{ .Values.worker.scratch }} }
{{- end }}
