{{- if lt (int .Values.replicas) (int .Values.founders) }}
{{- fail "replicas: there must be at least as many nodes as founders, or the cluster can't form; to shrink a running cluster, lower both" }}
{{- end }}
{{- if and (not (kindIs "invalid" .Values.featureLevelMax)) (lt (int .Values.featureLevelMax) 16) }}
{{- fail "featureLevelMax: nodes serve only level 16 and above; remove the pin or raise it to 16" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "raftq.name" . }}
  labels: {{- include "raftq.labels" (dict "root" . "part" "node") | nindent 4 }}
data:
  # For member-check.yaml.
  replicas: {{ .Values.replicas | quote }}
  {{- range $pod := until 5 }}
  {{- $host := include "raftq.host" (dict "root" $ "pod" $pod) }}
  {{- $id := int (include "raftq.id" (dict "root" $ "pod" $pod)) }}
  {{ include "raftq.name" $ }}-{{ $pod }}.toml: |
    id = {{ $id }}
    data_dir = "/data/node"
    api = "{{ $.Values.listen }}:7401"
    peer = "{{ $.Values.listen }}:7501"
    advertise_api = "{{ $host }}:7401"
    advertise_peer = "{{ $host }}:7501"
    names = {{ splitList " " (include "raftq.hostNames" $) | toJson }}
    {{- with $.Values.featureLevelMax }}
    feature_level_max = {{ int . }}
    {{- end }}
    {{- if le $id (int $.Values.founders) }}
    {{- range $founder := until (int $.Values.founders) }}
    {{- $host := include "raftq.host" (dict "root" $ "pod" $founder) }}

    [[member]]
    id = {{ add1 $founder }}
    api = "{{ $host }}:7401"
    peer = "{{ $host }}:7501"
    {{- end }}
    {{- end }}

    [tls]
    dir = "/tls/{{ $pod }}"
  {{- end }}
