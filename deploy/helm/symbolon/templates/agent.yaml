{{- if .Values.agent.enabled }}
{{- $agent := list . "agent" }}
{{- $ports := include "symbolon.agentPorts" . | fromYaml -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "symbolon.metadata" $agent | nindent 2 }}
data:
  agent.toml: |
    tls = { certificate = "/secrets/tls/tls.crt", key = "/secrets/tls/tls.key" }
    {{- .Values.agent.config | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "symbolon.metadata" $agent | nindent 2 }}
spec:
  selector: {{- include "symbolon.labels" $agent | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
---
{{ include "symbolon.budget" $agent }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "symbolon.metadata" $agent | nindent 2 }}
spec:
  replicas: {{ .Values.agent.replicas }}
  selector:
    matchLabels: {{- include "symbolon.labels" $agent | nindent 6 }}
  template:
    metadata:
      labels: {{- include "symbolon.labels" $agent | nindent 8 }}
      {{- $checksum := dict "checksum/config" (sha256sum .Values.agent.config) }}
      annotations: {{ .Values.agent.podAnnotations | default dict | merge $checksum | toJson }}
    spec:
      {{- include "symbolon.pod" $agent | nindent 6 }}
      {{- include "symbolon.spread" (list "ScheduleAnyway" $agent) | nindent 6 }}
      containers:
        - {{- include "symbolon.container" $agent | nindent 10 }}
          command: [symbolon-agent]
          args:
            - --config=/chart/agent.toml
            - --broker
            {{- range $name, $port := $ports }}
            - --{{ $name }}={{ $.Values.listenAddress }}:{{ $port }}
            {{- end }}
            {{- if .Values.monitoring.enabled }}
            - --metrics={{ .Values.listenAddress }}:7402
            {{- end }}
          env: {{- include "symbolon.env" $agent | nindent 12 }}
          ports:
            {{- range $name, $port := $ports }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            {{- if .Values.monitoring.enabled }}
            - {name: metrics, containerPort: 7402}
            {{- end }}
          # An agent stays in its Service while the nodes are down, so that callers learn the cause.
          readinessProbe:
            {{- if $ports.vault }}
            httpGet: {port: vault, scheme: HTTPS, path: /v1/sys/init}
            {{- else }}
            tcpSocket: {port: {{ first .Values.agent.listeners }}}
            {{- end }}
          # Keeps serving until the Service has stopped sending new connections.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          volumeMounts:
            - {name: chart, mountPath: /chart, readOnly: true}
            - {name: tls, mountPath: /secrets/tls, readOnly: true}
            {{- include "symbolon.mounts" $agent | nindent 12 }}
      volumes:
        - {name: chart, configMap: {name: {{ .Release.Name }}-agent}}
        - {name: tls, secret: {secretName: {{ .Values.agent.tlsSecret | default (print .Release.Name "-agent-tls") | quote }}, defaultMode: 288}}
        {{- include "symbolon.volumes" $agent | nindent 8 }}
{{- end }}
