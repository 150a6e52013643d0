{{- if .Values.balancer.count }}
{{- $name := include "marline.name" . }}
{{- $labels := include "marline.labels" (list . "balancer") }}
# The addresses of the pods, for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-balancers
  labels: {{ $labels }}
spec:
  clusterIP: None
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - {name: http, port: 8101}
---
{{ include "marline.budget" (list . "balancer") }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-balancer
  labels: {{ $labels }}
spec:
  replicas: {{ int .Values.balancer.count }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .Values.balancer.podAnnotations }}
    spec:
      {{- include "marline.pod" (list . .Values.balancer) | nindent 6 }}
      topologySpreadConstraints:
        {{- include "marline.spread" (list . "balancer") | nindent 8 }}
      initContainers:
        - name: wait
          {{- include "marline.container" (list . .Values.balancer) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              trap 'exit 143' TERM
              while [ -s /recovery/stopped ] || [ -s /recovery/unfinished ]; do sleep 1; done
          volumeMounts:
            - {name: recovery, mountPath: /recovery, readOnly: true}
      containers:
        - name: balancer
          {{- include "marline.container" (list . .Values.balancer) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{ include "marline.pin" . }}
              exec marline "$@"
            - marline
          args:
            - balance
            - {{ include "marline.bind" . }}
            - --port=8001
            - --http-port=8101
            - --nodes={{ include "marline.firstNodes" . }}
            - --user=monitor
            - --password-file=/secrets/monitor-password
            {{- if gt (int .Values.balancer.loops) 1 }}
            - --loops={{ int .Values.balancer.loops }}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --tls-ca=/secrets/ca.crt
            - --tls-cert=/secrets/tls.crt
            - --tls-key=/secrets/tls.key
            {{- end }}
          ports:
            - {name: redis, containerPort: 8001}
            - {name: http, containerPort: 8101}
          {{- include "marline.probes" . | nindent 10 }}
          # New clients arrive until every machine has removed the pod from the Service.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: recovery, mountPath: /recovery, readOnly: true}
      volumes:
        {{- include "marline.recovery" . | nindent 8 }}
        {{- include "marline.secrets" (list . (list "monitor-password") (list "ca.crt" "tls.crt" "tls.key")) | nindent 8 }}
{{- end }}
