{{- /* helm upgrade --reuse-values of an earlier chart has no values for the standby. */}}
{{- if (.Values.standby).enabled }}
{{- $standby := .Values.standby }}
{{- $labels := include "marline.labels" (list . "standby") }}
{{- $secret := required "standby.enabled needs standby.existingSecret, with the password for the source" $standby.existingSecret }}
{{- $source := join "," $standby.source | required "standby.enabled needs standby.source, the nodes of the first site" }}
# Copies another cluster into this one. It runs at this site, which outlasts the source, and keeps its state in the nodes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "marline.name" . }}-standby
  labels: {{ $labels }}
spec:
  replicas: 1
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson $standby.podAnnotations }}
    spec:
      {{- include "marline.pod" (list . $standby) | nindent 6 }}
      containers:
        - name: standby
          {{- include "marline.container" (list . $standby) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              marline "$@" &
              trap 'kill $!; wait; exit 0' TERM
              wait $! || exit
              # The tool exits with 0 after a promotion, and Kubernetes would restart it again and again.
              trap 'exit 0' TERM
              while sleep 1; do :; done
            - marline
          args:
            - standby
            - {{ print "--host=" $source | quote }}
            - {{ print "--user=" $standby.user | quote }}
            - --password-file=/source/password
            {{- if $standby.tls }}
            - --tls-ca=/source/ca.crt
            {{- end }}
            - --max-lag={{ int $standby.maxLag }}
            - --buffer={{ max 1 (div (include "marline.mebibytes" $standby.memory) 4) }}
            {{- if $standby.replace }}
            - --replace={{ $standby.replace }}
            {{- end }}
            {{- if $standby.allowLoss }}
            - --allow-loss
            {{- end }}
            - --target-password-file=/secrets/admin-password
            {{- if .Values.tls.enabled }}
            - --target-tls-ca=/secrets/ca.crt
            {{- end }}
            - {{ .Values.tls.enabled | ternary "rediss" "redis" }}://admin@{{ include "marline.firstNodes" . }}
          volumeMounts:
            - {name: source, mountPath: /source, readOnly: true}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: source
          projected:
            defaultMode: 288 {{- /* 0440 */}}
            sources:
              - secret:
                  name: {{ quote $secret }}
                  items:
                    - {key: password, path: password}
                    {{- if $standby.tls }}
                    - {key: ca.crt, path: ca.crt}
                    {{- end }}
        {{- include "marline.secrets" (list . (list "admin-password") (list "ca.crt")) | nindent 8 }}
{{- end }}
