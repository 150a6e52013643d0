{{- if .Values.backup.enabled }}
{{- $name := include "marline.name" . }}
{{- $labels := include "marline.labels" (list . "backup") }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels: {{ $labels }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.storage }}}
---
# Unlike the pods of a CronJob, this one is there when an operator needs the files.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels: {{ $labels }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .Values.backup.podAnnotations }}
    spec:
      {{- include "marline.pod" (list . .Values.backup) | nindent 6 }}
      containers:
        - name: backup
          {{- include "marline.container" (list . .Values.backup) | nindent 10 }}
          # Kubernetes sends SIGTERM, and the tool ends cleanly on SIGINT. The signal interrupts the first wait.
          command:
            - sh
            - -c
            - |
              {{ include "marline.pin" . }}
              marline "$@" & trap "kill -INT $!" TERM; wait $! || wait $!
            - marline
          args: [backup, --every={{ .Values.backup.every }}, --keep={{ int .Values.backup.keep }}, /backups]
          env:
            # For the script recover.
            - {name: KEEP, value: {{ int .Values.backup.keep | quote }}}
            - {name: MARLINE_HOST, value: {{ include "marline.firstNodes" . | quote }}}
            {{- include "marline.login" (list . "backup") | nindent 12 }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: recovery, mountPath: /recovery, readOnly: true}
      volumes:
        {{- include "marline.recovery" . | nindent 8 }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ $name }}-backups}
        {{- include "marline.secrets" (list . (list "backup-password") (list "ca.crt")) | nindent 8 }}
{{- end }}
