{{- $name := include "marline.name" . }}
{{- /* Later upgrades reuse the values, so only the one that changes `repair` is a repair. */}}
{{- $last := dig "metadata" "annotations" "marline/repair" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $upgrade := .Release.IsInstall | ternary "template" "upgrade" }}
{{- if and .Values.repair (ne (toJson .Values.repair) $last) }}{{ $upgrade = "repair" }}{{ end }}
{{- /* A rollback runs the job of the earlier revision, which must not count as a repair again. */}}
{{- range $job, $change := dict "shrink" $upgrade "rollback" "rollback" }}
{{- with $ }}
---
# No pod is replaced or deleted before this job has succeeded.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job }}
  labels: {{ include "marline.labels" (list . "shrink") }}
  annotations:
    helm.sh/hook: {{ eq $job "rollback" | ternary "pre-rollback" "pre-upgrade" }}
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
            - {name: CHANGE, value: {{ $change }}}
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: NAME, value: {{ $name }}}
            - {name: DOMAIN, value: {{ include "marline.domain" . }}}
            - {name: COUNT, value: {{ int .Values.nodes.count | quote }}}
            - {name: FIRST_NODES, value: {{ include "marline.firstNodes" . | quote }}}
            {{- include "marline.login" (list . "admin") | nindent 12 }}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "marline.secrets" (list . (list "admin-password") (list "ca.crt")) | nindent 8 }}
{{- end }}
{{- end }}
