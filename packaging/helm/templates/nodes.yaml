{{- $name := include "raftq.name" . }}
{{- $node := dict "root" . "part" "node" }}
{{- /* Kubernetes would reject a changed claim template too, but only after Helm has upgraded the other objects. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- if ne (include "raftq.megabytes" $size) (include "raftq.megabytes" $.Values.storage.size) }}
{{- fail (printf "cannot change storage.size from %s: a StatefulSet's claims are immutable; see 'Grow the disks' in docs/operations/kubernetes.md" $size) }}
{{- end }}
{{- if ne ($claim.storageClassName | default "") ($.Values.storage.className | default "") }}
{{- fail (printf "cannot change storage.className from %q: a StatefulSet's claims are immutable; keep the installed value" ($claim.storageClassName | default "")) }}
{{- end }}
{{- end }}
# Gives each node a name of its own, also while it is not ready: the nodes find each other by it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "raftq.labels" $node | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "raftq.selector" $node | nindent 4 }}
  ports:
    - { name: api, port: 7401 }
    - { name: peer, port: 7501 }
---
# For whoever wants one address: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels: {{- include "raftq.labels" $node | nindent 4 }}
spec:
  selector: {{- include "raftq.selector" $node | nindent 4 }}
  ports:
    - { name: api, port: 7401, targetPort: api }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "raftq.labels" $node | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "raftq.selector" $node | nindent 6 }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "raftq.labels" $node | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "raftq.selector" $node | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: api }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels: {{- include "raftq.selector" $node | nindent 14 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "raftq.labels" $node | nindent 4 }}
  annotations:
    # Tells upgrade-check.yaml whether an upgrade restarts the nodes.
    raftq/pod-checksum: {{ include "raftq.nodePod" . | sha256sum | quote }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # The nodes must start together, because none is ready until the cluster is formed. An upgrade still restarts one
  # node at a time, and waits until that node is ready, which means that it has caught up with the leader.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "raftq.selector" $node | nindent 6 }}
  template: {{- include "raftq.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }

{{- define "raftq.nodePod" -}}
{{- $name := include "raftq.name" . }}
{{- $node := dict "root" . "part" "node" -}}
metadata:
  labels: {{- include "raftq.labels" $node | nindent 4 }}
  annotations:
    # What a node reads only when it starts.
    raftq/configuration: {{ toJson (list (include "raftq.hostNames" .) .Values.listen) | sha256sum | trunc 16 | quote }}
spec:
  {{- include "raftq.pod" (dict "root" . "placement" .Values) | nindent 2 }}
  automountServiceAccountToken: false
  # A node lets its jobs end and another one lead before it stops.
  terminationGracePeriodSeconds: {{ include "raftq.gracePeriod" .Values }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.spread "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "raftq.selector" $node | nindent 14 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "raftq.selector" $node | nindent 16 }}
      {{- end }}
  containers:
    - name: node
      image: {{ include "raftq.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [node, --config, /etc/raftq/$(POD_NAME).toml{{ if .Values.initialize }}, --init-if-new{{ end }}]
      env:
        - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
        - { name: RAFTQ_BOOTSTRAP_TOKEN_FILE, value: /tls/first-token }
        # For `kubectl exec`: whoever may do that is an administrator.
        - { name: RAFTQ_SERVER, value: "unix:/data/node/admin.sock" }
      ports:
        - { name: api, containerPort: 7401 }
        - { name: peer, containerPort: 7501 }
      # A node with many jobs reads them first.
      startupProbe:
        httpGet: { path: /healthz, port: api, scheme: HTTPS }
        periodSeconds: 2
        failureThreshold: 900
      livenessProbe:
        httpGet: { path: /healthz, port: api, scheme: HTTPS }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: { path: /readyz, port: api, scheme: HTTPS }
        periodSeconds: 5
        timeoutSeconds: 3
      {{- include "raftq.container" . | nindent 6 }}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: config, mountPath: /etc/raftq }
        - { name: tls, mountPath: /tls }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - name: config
      configMap: { name: {{ $name }} }
    # The nodes see no key of a CA. The pods wait until the secret is there.
    - name: tls
      secret:
        secretName: {{ $name }}-nodes
        defaultMode: 0440
        items:
          - { key: first-token, path: first-token }
          {{- range $pod := until 5 }}
          {{- range list "peer" "api" }}
          - { key: {{ . }}-ca.pem, path: {{ $pod }}/{{ . }}-ca.pem }
          - { key: pod{{ $pod }}-{{ . }}.pem, path: {{ $pod }}/{{ . }}.pem }
          - { key: pod{{ $pod }}-{{ . }}.key, path: {{ $pod }}/{{ . }}.key }
          {{- end }}
          {{- end }}
    - name: tmp
      emptyDir: {}
{{- end }}
