{{- if .Values.backup.enabled }}
{{- $backup := list . "backup" -}}
# A StatefulSet, so that the folder has one writer and outlives the release.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "symbolon.metadata" $backup | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-backup
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "symbolon.labels" $backup | nindent 6 }}
  {{- include "symbolon.storage" $backup | nindent 2 }}
  template:
    metadata:
      labels: {{- include "symbolon.labels" $backup | nindent 8 }}
      {{- with .Values.backup.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "symbolon.pod" $backup | nindent 6 }}
      containers:
        - {{- include "symbolon.container" $backup | nindent 10 }}
          command: [symbolon, backup, run, --dir, /backup/folder]
          args: {{ toJson .Values.backup.args }}
          env: {{- include "symbolon.env" $backup | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /backup}
            {{- include "symbolon.mounts" $backup | nindent 12 }}
      volumes: {{- include "symbolon.volumes" $backup | nindent 8 }}
{{- end }}
