{{- $nodes := list . "nodes" }}
{{- $seal := .Values.nodes.seal }}
{{- if eq (eq $seal.method "key-file") (not (empty $seal.secret)) }}
{{- fail "nodes.seal.secret is needed by the methods passphrase and pkcs11, and by no other" }}
{{- end }}
{{- if and .Values.external.domain .Values.networkPolicy.enabled (not .Values.external.cidrs) }}
{{- fail "external.domain needs external.cidrs, or the network policy cuts the sites off from each other" }}
{{- end }}
{{- $domain := .Values.external.domain | default (include "symbolon.domain" .) -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "symbolon.metadata" $nodes | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "symbolon.metadata" $nodes | nindent 2 }}
data: {{- include "symbolon.nodeFiles" . | nindent 2 }}
  # Outside the checksum, so that a change restarts no pod.
  stopped: {{ join "\n" .Values.nodes.stopped | quote }}
---
apiVersion: v1
kind: Service
metadata: {{- include "symbolon.metadata" $nodes | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has reached its peers.
  publishNotReadyAddresses: true
  selector: {{- include "symbolon.labels" $nodes | nindent 4 }}
  ports:
    - {name: peer, port: 7400}
    - {name: client, port: 7401}
{{- if .Values.external.domain }}
{{- range until (int .Values.nodes.replicas) }}
{{- $pod := printf "%s-%d" $.Release.Name . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "symbolon.labels" $nodes | nindent 4 }}
  annotations: {{ merge (dict "external-dns.alpha.kubernetes.io/hostname" (print $pod "." $domain)) $.Values.external.annotations | toJson }}
spec:
  type: {{ $.Values.external.serviceType }}
  {{- if eq $.Values.external.serviceType "LoadBalancer" }}
  # Keeps the source address, which the network policy checks.
  externalTrafficPolicy: Local
  {{- end }}
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports:
    - {name: peer, port: 7400}
    - {name: client, port: 7401}
{{- end }}
{{- end }}
---
{{ include "symbolon.budget" $nodes }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "symbolon.metadata" $nodes | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.nodes.replicas }}
  # No node is ready alone, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods can stop one while another is down.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "symbolon.labels" $nodes | nindent 6 }}
  {{- include "symbolon.storage" $nodes | nindent 2 }}
  template:
    metadata:
      labels: {{- include "symbolon.labels" $nodes | nindent 8 }}
      {{- $checksum := dict "checksum/config" (include "symbolon.nodeFiles" . | sha256sum) }}
      annotations: {{ .Values.nodes.podAnnotations | default dict | merge $checksum | toJson }}
    spec:
      {{- include "symbolon.pod" $nodes | nindent 6 }}
      {{- include "symbolon.spread" (list (ternary "DoNotSchedule" "ScheduleAnyway" .Values.nodes.strictSpread) $nodes) | nindent 6 }}
      containers:
        - {{- include "symbolon.container" $nodes | nindent 10 }}
          command: [sh, /chart/node.sh]
          args:
            - --name=$(POD_NAME)
            - --peer=$(POD_NAME).{{ $domain }}:7400
            - --client=$(POD_NAME).{{ $domain }}:7401
            - {{ print "--zone=" .Values.nodes.zone | quote }}
            {{- if .Values.strict }}
            - --strict
            {{- end }}
            {{- if eq $seal.method "passphrase" }}
            - --passphrase-file=/secrets/seal
            {{- else if eq $seal.method "pkcs11" }}
            - {{ required "the method pkcs11 needs nodes.seal.module" $seal.module | print "--pkcs11=" | quote }}
            - --pkcs11-token=$(POD_NAME)
            - --pin-file=/secrets/seal
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- include "symbolon.env" $nodes | nindent 12 }}
          ports:
            - {name: peer, containerPort: 7400}
            - {name: client, containerPort: 7401}
            {{- if .Values.monitoring.enabled }}
            - {name: metrics, containerPort: 7402}
            {{- end }}
          readinessProbe:
            exec: {command: [symbolond, ready, --config, /data/node/pod.toml]}
            # A node reaches its peers at once, but they and the agents reach it only when DNS caches have dropped its old address.
            initialDelaySeconds: {{ dig "readyAfterSeconds" 45 .Values.nodes | int }}
            periodSeconds: 10
            timeoutSeconds: 15
          # Fails only for a node that has started and then hangs. A restart helps none that waits, starts or lacks a leader.
          livenessProbe:
            exec:
              command:
                - sh
                - -c
                - case `symbolond health --config /data/node/pod.toml 2>&1` in *'no answer') exit 1; esac
            periodSeconds: 30
            timeoutSeconds: 15
            failureThreshold: 6
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: chart, mountPath: /chart, readOnly: true}
            {{- if $seal.secret }}
            - {name: seal, mountPath: /secrets/seal, subPathExpr: $(POD_NAME), readOnly: true}
            {{- end }}
            {{- include "symbolon.mounts" $nodes | nindent 12 }}
      volumes:
        - {name: chart, configMap: {name: {{ .Release.Name }}}}
        {{- with $seal.secret }}
        - {name: seal, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- include "symbolon.volumes" $nodes | nindent 8 }}
