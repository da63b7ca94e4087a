{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- /* The peers that stand for each component. A rule without peers would admit everyone, so none is rendered. */}}
{{- $pods := dict }}
{{- range list "nodes" "agent" "backup" }}
{{- $_ := set $pods . (dict "podSelector" (dict "matchLabels" (include "symbolon.labels" (list $ .) | fromYaml))) }}
{{- end }}
{{- $nodes := list $pods.nodes }}
{{- range .Values.external.cidrs }}
{{- $nodes = append $nodes (dict "ipBlock" (dict "cidr" .)) }}
{{- end }}
{{- range $component := list "nodes" "agent" "backup" }}
{{- if or (eq $component "nodes") (get $.Values $component).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "symbolon.metadata" (list $ $component) | nindent 2 }}
spec:
  podSelector: {{ toJson (get $pods $component).podSelector }}
  policyTypes: [Ingress, Egress]
  {{- $serves_metrics := and $.Values.monitoring.enabled $policy.from.metrics (ne $component "backup") }}
  {{- if eq $component "nodes" }}
  ingress:
    - ports: [{port: 7400}]
      from: {{ toJson $nodes }}
    - ports: [{port: 7401}]
      from: {{ concat $nodes (list $pods.agent $pods.backup) $policy.from.nodes | toJson }}
  {{- else if and (eq $component "agent") $policy.from.agent }}
  ingress:
    - ports:
        {{- range include "symbolon.agentPorts" $ | fromYaml }}
        - port: {{ . }}
        {{- end }}
      from: {{ toJson $policy.from.agent }}
  {{- else if $serves_metrics }}
  ingress:
  {{- end }}
    {{- if $serves_metrics }}
    - ports: [{port: 7402}]
      from: {{ toJson $policy.from.metrics }}
    {{- end }}
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{{ if eq $component "nodes" }}{port: 7400}, {{ end }}{port: 7401}]
      to: {{ toJson $nodes }}
    {{- range get $policy.egress $component | default list }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
