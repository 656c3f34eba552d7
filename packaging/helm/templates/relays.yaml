{{- range $part, $relay := include "raftq.relays" . | fromJson }}
{{- $context := dict "root" $ "part" $part "relay" $relay }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raftq.name" $ }}-{{ $part }}
  labels: {{- include "raftq.labels" $context | nindent 4 }}
spec:
  replicas: {{ ternary 1 (int $relay.replicas) (kindIs "invalid" $relay.replicas) }}
  # A relay has no readiness probe. Without this, a pod with a wrong setup would replace the one that works.
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "raftq.selector" $context | nindent 6 }}
  template:
    {{- include "raftq.podTemplate" (dict "root" $ "part" $part "base" (include "raftq.relayPod" $context) "patch" $relay.podTemplate) | nindent 4 }}
{{- end }}

{{- /* The relays as JSON, by the part that ends the names of their objects. */}}
{{- define "raftq.relays" -}}
{{- $relays := dict }}
{{- range $name, $relay := .Values.relays }}
  {{- if $relay }}{{ $_ := set $relays (printf "relay-%s" $name) $relay }}{{ end }}
{{- end }}
{{- toJson $relays }}
{{- end }}

{{- define "raftq.relayPod" -}}
metadata:
  labels: {{- include "raftq.labels" . | nindent 4 }}
spec:
  {{- include "raftq.pod" (dict "root" .root "placement" .root.Values) | nindent 2 }}
  automountServiceAccountToken: false
  containers:
    - name: relay
      image: {{ include "raftq.image" .root }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      command: [raftq, relay]
      env:
        {{- include "raftq.client" .root | nindent 8 }}
        - { name: RAFTQ_DATABASE_URL, valueFrom: { secretKeyRef: {{ toJson .relay.databaseSecret }} } }
      {{- include "raftq.container" .root | nindent 6 }}
      resources: {{ .relay.resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "memory" "256Mi")) | toJson }}
      volumeMounts:
        - { name: access, mountPath: /access }
  volumes:
    - name: access
      secret: { secretName: {{ include "raftq.name" .root }}-{{ .part }}, defaultMode: 0440 }
{{- end }}
