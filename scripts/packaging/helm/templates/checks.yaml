{{- /* The conditions that values.schema.json cannot state. */}}
{{- $name := include "marline.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
  {{- fail (printf "the name %s must begin with a letter, and have at most 45 letters, digits and dashes: choose another release name" $name) }}
{{- end }}
{{- if lt (include "marline.mebibytes" .Values.nodes.memory | atoi) 512 }}
  {{- fail "nodes.memory must be at least 512Mi" }}
{{- end }}
{{- if gt (int (get .Values.nodes.options "replicas")) (int .Values.nodes.count) }}
  {{- fail "nodes.options.replicas must not exceed nodes.count" }}
{{- end }}
{{- $own := list "announce" "availability-zone" "zone" "bind" "cluster" "cluster-secret-file" "config" "data" "http-hosts" }}
{{- $own = concat $own (list "http-port" "insecure" "join" "password-file" "peer-port" "port" "users" "encryption-keys") }}
{{- range concat $own (list "tls-auth-clients" "tls-ca" "tls-cert" "tls-key") }}
  {{- if hasKey $.Values.nodes.options . }}
    {{- fail (printf "nodes.options.%s would conflict with the chart's own configuration: remove it" .) }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.existingSecret (not .Values.tls.enabled) }}
  {{- fail "tls.existingSecret needs tls.enabled" }}
{{- end }}
{{- $tls := dig "metadata" "annotations" "marline/tls" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- if and $tls (ne $tls (toString .Values.tls.enabled)) }}
  {{- fail "tls.enabled cannot change while nodes run: helm uninstall keeps the volumes, so uninstall and install again" }}
{{- end }}
