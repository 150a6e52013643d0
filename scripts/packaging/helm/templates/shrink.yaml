{{- $name := include "marline.name" . }}
# The pods of surplus nodes are deleted only after this job has succeeded. It runs before every upgrade, because a
# rollback uses the job of the earlier revision.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {{ include "marline.labels" (list . "shrink") }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "marline.labels" (list . "shrink") }}
    spec:
      {{- include "marline.pod" (list . .Values.nodes) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "marline.container" (list . (dict "cpu" "50m" "memory" "128Mi")) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/shrink.sh" | nindent 14 }}
          env:
            - {name: NAME, value: {{ $name }}}
            - {name: DOMAIN, value: {{ include "marline.domain" . }}}
            - {name: COUNT, value: {{ int .Values.nodes.count | quote }}}
            - {name: FIRST_NODES, value: {{ include "marline.firstNodes" . | quote }}}
            {{- include "marline.login" (list . "admin") | nindent 12 }}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "marline.secrets" (list . (list "admin-password") (list "ca.crt")) | nindent 8 }}
