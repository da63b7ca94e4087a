# What setup.sh needs to know of this release.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "symbolon.metadata" (list . "setup") | nindent 2 }}
data:
  nodes: {{ quote .Values.nodes.replicas }}
  agent: {{ quote .Values.agent.enabled }}
  backup: {{ quote .Values.backup.enabled }}
  {{- if .Values.strict }}
  strict: "true"
  {{- end }}
  {{- if and .Values.agent.enabled (not .Values.agent.tlsSecret) }}
  {{- $host := printf "%s-agent.%s" .Release.Name .Release.Namespace }}
  hosts: {{ .Release.Name }}-agent,{{ $host }},{{ $host }}.svc,{{ $host }}.svc.{{ .Values.clusterDomain }}
  {{- end }}
