{{/* The name of the StatefulSet and of the Service for clients; the prefix of all other names. */}}
{{- define "marline.name" -}}
{{ contains "marline" .Release.Name | ternary .Release.Name (printf "%s-marline" .Release.Name) }}
{{- end }}

{{/* The DNS domain of the nodes' pods. */}}
{{- define "marline.domain" -}}
{{ include "marline.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The nodes that create the cluster. The list does not depend on nodes.count, so scaling restarts no pod. */}}
{{- define "marline.firstNodes" -}}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ include "marline.name" $ }}-{{ $ordinal }}.{{ include "marline.domain" $ }}:8001
{{- end }}
{{- end }}

{{/* The host names of the Service for clients, separated by commas. */}}
{{- define "marline.hosts" -}}
{{- $name := include "marline.name" . }}
{{- $full := printf "%s.%s" $name .Release.Namespace }}
{{- concat (list $name $full (print $full ".svc") (print $full ".svc.cluster.local")) .Values.service.hosts | join "," }}
{{- end }}

{{- define "marline.authSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "marline.name" .) "-auth") }}
{{- end }}

{{- define "marline.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "marline.name" .) "-tls") }}
{{- end }}

{{/* The mebibytes of a quantity in Mi or Gi. */}}
{{- define "marline.mebibytes" -}}
{{ mul (regexFind "^[0-9]+" . | atoi) (hasSuffix "Gi" . | ternary 1024 1) }}
{{- end }}

{{/*
The labels of a component. Arguments: the context, the component.
No pod has the name `marline`, which the Services of kubernetes.yaml select.
*/}}
{{- define "marline.labels" -}}
{app.kubernetes.io/name: marline-{{ last . }}, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}}
{{- end }}

{{/* The fields that all pods have. Arguments: the context, the values of the component. */}}
{{- define "marline.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: 60
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- /* Otherwise each start would make the data files accessible to the group. */}}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson (last .).nodeSelector }}
tolerations: {{ toJson (last .).tolerations }}
{{- end }}

{{/* The fields that all containers have. Arguments: the context, the values with cpu and memory. */}}
{{- define "marline.container" -}}
image: {{ quote (first .).Values.image }}
imagePullPolicy: {{ (first .).Values.imagePullPolicy }}
resources:
  requests: {cpu: {{ quote (last .).cpu }}, memory: {{ (last .).memory }}}
  limits: {memory: {{ (last .).memory }}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Spreads the pods of a component over the zones. Arguments: the context, the component. */}}
{{- define "marline.spread" -}}
- topologyKey: topology.kubernetes.io/zone
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels: {{ include "marline.labels" . }}
- topologyKey: kubernetes.io/hostname
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels: {{ include "marline.labels" . }}
{{- end }}

{{/* The volume `secrets`. Arguments: the context, the keys of the passwords' Secret, those of the TLS Secret. */}}
{{- define "marline.secrets" -}}
{{- $context := first . -}}
- name: secrets
  projected:
    defaultMode: 288 {{- /* 0440 */}}
    sources:
      - secret:
          name: {{ include "marline.authSecret" $context | quote }}
          items:
            {{- range index . 1 }}
            - {key: {{ . }}, path: {{ . }}}
            {{- end }}
      {{- if $context.Values.tls.enabled }}
      - secret:
          name: {{ include "marline.tlsSecret" $context | quote }}
          items:
            {{- range index . 2 }}
            - {key: {{ . }}, path: {{ . }}}
            {{- end }}
      {{- end }}
{{- end }}

{{/* The volume `recovery`, with the keys that recovery.yaml describes. */}}
{{- define "marline.recovery" -}}
- name: recovery
  configMap: {name: {{ include "marline.name" . }}-recovery}
{{- end }}

{{/* A line of a shell script that adds the pinned cluster id to its arguments. */}}
{{- define "marline.pin" -}}
if [ -s /recovery/cluster-id ]; then set -- "$@" --cluster-id "$(cat /recovery/cluster-id)"; fi
{{- end }}

{{/* The option to listen on all addresses. A socket for IPv6 also accepts IPv4. */}}
{{- define "marline.bind" -}}
"--bind={{ if .Values.ipv6 }}::{{ else }}0.0.0.0{{ end }}"
{{- end }}

{{/* The variables with which Marline's tools log in. Arguments: the context, the user. */}}
{{- define "marline.login" -}}
- {name: MARLINE_USER, value: {{ last . }}}
- {name: MARLINE_PASSWORD_FILE, value: /secrets/{{ last . }}-password}
{{- if (first .).Values.tls.enabled }}
- {name: MARLINE_TLS_CA, value: /secrets/ca.crt}
{{- end }}
{{- end }}

{{/* The probes of a node or a balancer. */}}
{{- define "marline.probes" -}}
{{- $scheme := .Values.tls.enabled | ternary "HTTPS" "HTTP" -}}
{{/* Succeeds while data are loaded. A long command may delay it by up to keepalive-limit, two minutes. */ -}}
livenessProbe:
  httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 15
readinessProbe:
  httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 5
{{- end }}

{{/* The disruption budget of a component. Arguments: the context, the component. */}}
{{- define "marline.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "marline.name" (first .) }}-{{ last . }}
  labels: {{ include "marline.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "marline.labels" . }}
{{- end }}
