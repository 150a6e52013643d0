{{- $name := include "marline.name" . }}
{{- $job := .Values.monitoring.job }}
{{- $labels := merge (include "marline.labels" (list . "monitoring") | fromYaml) .Values.monitoring.labels | toJson }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $balancers := printf "%s-balancers.%s.svc" $name .Release.Namespace }}
{{- $record := empty .Values.ipv6 | ternary "A" "AAAA" }}
{{- /* The nodes are listed by name: discovery would drop a pod that cannot start, and no alert would fire. */}}
{{- $targets := list }}
{{- range until (int .Values.nodes.count) }}
  {{- $targets = append $targets (printf "%s-%d.%s:8101" $name . (include "marline.domain" $)) }}
{{- end }}

{{- /* files/alerts.yml is a link to scripts/monitoring. Each rule is limited to the jobs of this release. */}}
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
{{- range required "files/alerts.yml is missing: copy the chart with helm package, or with cp -rL" $alerts.groups }}
  {{- $_ := set . "name" $job }}
  {{- range .rules }}
    {{- $matcher := printf `job=~"%s(-balancer)?"` $job }}
    {{- $text := replace `job="marline"` (printf `job="%s"` $job) .expr }}
    {{- $text = regexReplaceAll `\b((?:marline|redis)_\w+)\{` $text (printf "${1}{%s," $matcher) }}
    {{- $text = regexReplaceAll `\b((?:marline|redis)_\w+)([^\w{"]|$)` $text (printf "${1}{%s}${2}" $matcher) }}
    {{- $_ := set . "expr" $text }}
  {{- end }}
{{- end }}

{{- if eq .Values.monitoring.prometheus "operator" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- range $component := .Values.balancer.count | empty | ternary (list "node") (list "node" "balancer") }}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{ $labels }}
spec:
  {{- if eq $component "node" }}
  staticConfigs:
    - targets: {{ toJson $targets }}
  basicAuth:
    username: {name: {{ $name }}-monitor, key: username}
    password: {name: {{ include "marline.authSecret" $ | quote }}, key: monitor-password}
  {{- else }}
  dnsSDConfigs:
    - {names: [{{ $balancers }}], type: {{ $record }}, port: 8101}
  {{- end }}
  relabelings:
    - {targetLabel: job, replacement: {{ eq $component "node" | ternary $job (print $job "-balancer") | quote }}}
  {{- if $.Values.tls.enabled }}
  scheme: HTTPS
  tlsConfig:
    serverName: {{ $service }}
    ca:
      secret: {name: {{ include "marline.tlsSecret" $ | quote }}, key: ca.crt}
  {{- end }}
{{- end }}
---
# The operator reads the name of a user only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-monitor
  labels: {{ $labels }}
data:
  username: {{ b64enc "monitor" }}

{{- else if eq .Values.monitoring.prometheus "files" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-prometheus
  labels: {{ $labels }}
data:
  alerts.yml: |
    {{- toYaml $alerts | nindent 4 }}
  scrape.yml: |
    scrape_configs:
      - job_name: {{ quote $job }}
        static_configs:
          - targets: {{ toJson $targets }}
        basic_auth: {username: monitor, password_file: monitor-password}
        {{- if .Values.tls.enabled }}
        scheme: https
        tls_config: {ca_file: ca.crt}
        {{- end }}
      {{- if .Values.balancer.count }}
      - job_name: {{ $job }}-balancer
        dns_sd_configs:
          - {names: [{{ $balancers }}], type: {{ $record }}, port: 8101}
        {{- if .Values.tls.enabled }}
        scheme: https
        tls_config: {ca_file: ca.crt, server_name: {{ $service }}}
        {{- end }}
      {{- end }}
{{- end }}
