{{- /*
Stops an upgrade that would restart a node while another node is not ready.

With podManagementPolicy: Parallel, Kubernetes deletes the last pod without checking the pods before it, and disruption
budgets do not apply to updates. One node of three would be left.

An upgrade that leaves the node pods unchanged is not checked, because repairs such as replacing a node use such upgrades
while a node is down. The image is compared separately in case `kubectl set image` has changed it. `lookup` finds nothing
under `helm template`, so the hook is always rendered there.
*/}}
{{- $name := include "raftq.name" . }}
{{- $check := dict "root" . "part" "upgrade-check" }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $restartsNodes := true }}
{{- if $installed }}
{{- $sameChecksum := eq (dig "metadata" "annotations" "raftq/pod-checksum" "" $installed) (include "raftq.nodePod" . | sha256sum) }}
{{- $sameImage := eq (first $installed.spec.template.spec.containers).image (include "raftq.image" .) }}
{{- $restartsNodes = not (and $sameChecksum $sameImage) }}
{{- end }}
{{- if and $restartsNodes (not .Values.skipUpgradeCheck) }}
# The permissions are hooks too, because the installed release might not have them.
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "raftq.upgradeCheckMetadata" (dict "root" . "weight" -1) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "raftq.upgradeCheckMetadata" (dict "root" . "weight" -1) | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "raftq.upgradeCheckMetadata" (dict "root" . "weight" -1) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-all-nodes-ready }
subjects: [{ kind: ServiceAccount, name: {{ $name }}-all-nodes-ready, namespace: {{ .Release.Namespace }} }]
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "raftq.upgradeCheckMetadata" (dict "root" . "weight" 0) | nindent 2 }}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "raftq.selector" $check | nindent 8 }}
    spec:
      {{- include "raftq.pod" (dict "root" . "placement" .Values) | nindent 6 }}
      serviceAccountName: {{ $name }}-all-nodes-ready
      restartPolicy: Never
      containers:
        # Pod readiness comes from /readyz, so this check needs no token and also detects a node that is catching up.
        # With a selector instead of a name, it passes if there are no nodes yet: Argo CD also runs it on installation.
        - name: check
          image: {{ .Values.setup.kubectlImage }}
          args:
            - rollout
            - status
            - statefulset
            - --selector=app.kubernetes.io/name=raftq,app.kubernetes.io/instance={{ .Release.Name }}
            - --timeout=30s
          env:
            - { name: HOME, value: /tmp }
          {{- include "raftq.container" . | nindent 10 }}
          resources: {{ include "raftq.setupResources" . }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: {}
{{- end }}

{{- /* Helm's error message shows little more than the name of the failed hook, so the name states the condition. */}}
{{- define "raftq.upgradeCheckMetadata" -}}
name: {{ include "raftq.name" .root }}-all-nodes-ready
labels: {{- include "raftq.labels" (dict "root" .root "part" "upgrade-check") | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade
  helm.sh/hook-weight: {{ .weight | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
