{{/* These take a list: the root context, then a component (nodes, agent or backup). */}}

{{- define "symbolon.labels" -}}
app.kubernetes.io/name: symbolon
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "symbolon.name" -}}
{{ (first .).Release.Name }}{{ if ne (last .) "nodes" }}-{{ last . }}{{ end }}
{{- end }}

{{- define "symbolon.metadata" -}}
name: {{ include "symbolon.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "symbolon.labels" . | nindent 2 }}
{{- end }}

{{- define "symbolon.pod" -}}
{{- $values := (first .).Values }}
{{- $own := get $values (last .) -}}
serviceAccountName: {{ (first .).Release.Name }}
automountServiceAccountToken: {{ $own.serviceAccountToken | default false }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not $values.platformAssignsUser }}
  {{- range list "runAsUser" "runAsGroup" "fsGroup" }}
  {{ . }}: {{ $values.userId | default 10001 | int64 }}
  {{- end }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson $values.imagePullSecrets }}
nodeSelector: {{ toJson $own.nodeSelector }}
tolerations: {{ toJson $own.tolerations }}
{{- with $own.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- $affinity := $own.affinity | default dict | deepCopy }}
{{- if $own.strictSpread }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $selector := dict "matchLabels" (include "symbolon.labels" . | fromYaml) }}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $required (append (get $anti $required | default list) $apart)) }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "symbolon.container" -}}
name: {{ last . }}
image: {{ (first .).Values.image | quote }}
resources: {{ toJson (get (first .).Values (last .)).resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The programs accept a secret of mode 0440, which fsGroup gives it, only under CREDENTIALS_DIRECTORY. */}}
{{- define "symbolon.env" -}}
{{- $root := first . -}}
- {name: CREDENTIALS_DIRECTORY, value: /secrets}
{{- if ne (last .) "nodes" }}
- {name: HOME, value: /tmp}
- {name: SYMBOLON_GENESIS, value: /genesis/genesis}
- {name: SYMBOLON_IDENTITY, value: /secrets/identity/identity}
{{- $endpoints := list }}
{{- range until (int $root.Values.nodes.replicas) }}
{{- $endpoints = append $endpoints (printf "%s-%d.%s:7401" $root.Release.Name . (include "symbolon.domain" $root)) }}
{{- end }}
{{- with $endpoints }}
- {name: SYMBOLON_ENDPOINTS, value: {{ join "," . | quote }}}
{{- end }}
{{- end }}
{{- $shuffles := eq (last .) "agent" }}
{{- range (get $root.Values (last .)).env }}
{{- $shuffles = and $shuffles (ne .name "SYMBOLON_SHUFFLE_ENDPOINTS") }}
- {{ toJson . }}
{{- end }}
{{- if $shuffles }}
- {name: SYMBOLON_SHUFFLE_ENDPOINTS, value: "true"}
{{- end }}
{{- end }}

{{- define "symbolon.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if ne (last .) "nodes" }}
- {name: genesis, mountPath: /genesis, readOnly: true}
- {name: identity, mountPath: /secrets/identity, readOnly: true}
{{- end }}
{{- range $index, $name := (get (first .).Values (last .)).secrets }}
- {name: extra-{{ $index }}, mountPath: /secrets/extra/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/* setup.sh creates the genesis and identity objects. The pods that mount them start once they exist. */}}
{{- define "symbolon.volumes" -}}
- {name: tmp, emptyDir: {medium: Memory, sizeLimit: 64Mi}}
{{- if ne (last .) "nodes" }}
- {name: genesis, configMap: {name: {{ (first .).Release.Name }}-genesis}}
- {name: identity, secret: {secretName: {{ include "symbolon.name" . }}-identity, defaultMode: 288}} # 0440
{{- end }}
{{- range $index, $name := (get (first .).Values (last .)).secrets }}
- {name: extra-{{ $index }}, secret: {secretName: {{ quote $name }}, defaultMode: 288}}
{{- end }}
{{- end }}

{{- define "symbolon.storage" -}}
{{- $storage := (get (first .).Values (last .)).storage -}}
persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
volumeClaimTemplates:
  - metadata:
      name: data
      {{- with $storage.labels }}
      labels: {{ toJson . }}
      {{- end }}
      {{- with $storage.annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ quote $storage.size }}}}
      {{- with $storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
{{- end }}

{{- define "symbolon.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "symbolon.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  # No node is ready before the cluster is founded, or without a majority. A drain would wait for ever.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "symbolon.labels" . | nindent 6 }}
{{- end }}

{{/* Takes `whenUnsatisfiable` for the zones, then such a list. */}}
{{- define "symbolon.spread" -}}
topologySpreadConstraints:
  {{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ $key }}
    maxSkew: 1
    nodeTaintsPolicy: Honor
    whenUnsatisfiable: {{ if hasSuffix "zone" $key }}{{ first $ }}{{ else }}ScheduleAnyway{{ end }}
    labelSelector:
      matchLabels: {{- include "symbolon.labels" (last $) | nindent 8 }}
  {{- end }}
{{- end }}

{{/* These take the root context. */}}

{{- define "symbolon.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "symbolon.agentPorts" -}}
{{- $ports := dict "vault" 8200 "aws" 8210 "gcp" 8220 "console" 8230 }}
{{- range .Values.agent.listeners }}
{{ . }}: {{ get $ports . }}
{{- end }}
{{- end }}

{{- define "symbolon.nodeFiles" -}}
node.sh: | {{- .Files.Get "files/node.sh" | trim | nindent 2 }}
symbolond.toml: |
  genesis = "genesis"
  identity = "identity"
  data = "."
  health_socket = "/tmp/health.sock"
  peer_bind = "{{ .Values.listenAddress }}:7400"
  client_bind = "{{ .Values.listenAddress }}:7401"
  {{- if .Values.monitoring.enabled }}
  metrics.listen = "{{ .Values.listenAddress }}:7402"
  {{- end }}
  {{- .Values.nodes.config | nindent 2 }}
{{- end }}
