{{- $monitoring := .Values.monitoring | default dict }}
{{- if $monitoring.enabled }}
{{- $name := include "raftq.name" . }}
{{- $labels := merge (include "raftq.labels" (dict "root" . "part" "monitor") | fromYaml) ($monitoring.labels | default dict) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "raftq.selector" (dict "root" . "part" "node") | nindent 6 }}
  podMetricsEndpoints:
    - port: api
      scheme: https
      authorization:
        credentials: { name: {{ $name }}-monitor, key: token }
      tlsConfig:
        # Prometheus connects to the address of a pod, which no certificate contains.
        serverName: {{ $name }}-api.{{ .Release.Namespace }}.svc
        ca:
          secret: { name: {{ $name }}-monitor, key: api-ca.pem }
      relabelings:
        # The alert rules select this job, and compare a node's series across restarts.
        - { action: replace, targetLabel: job, replacement: raftq }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- .Files.Get "alerts.yml" | required "cannot read alerts.yml, a link to docs/monitoring/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
