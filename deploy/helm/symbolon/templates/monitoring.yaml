{{- $monitoring := .Values.monitoring }}
{{- $nodes := list . "nodes" }}
{{- range $component, $job := dict "nodes" "symbolon" "agent" "symbolon-agent" }}
{{- if and $monitoring.enabled $monitoring.podMonitor (or (eq $component "nodes") $.Values.agent.enabled) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "symbolon.metadata" (list $ $component) | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "symbolon.labels" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      honorLabels: true
      # The labels that the alert rules and the dashboard expect.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: cluster, replacement: {{ $monitoring.cluster | default $.Release.Name | quote }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- if and $monitoring.enabled $monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "symbolon.metadata" $nodes | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing" | nindent 2 }}
{{- end }}
