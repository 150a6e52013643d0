{{- $name := include "marline.name" . }}
{{- if not .Values.auth.existingSecret }}
{{- $stored := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (include "marline.authSecret" .)) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "marline.authSecret" . }}
  labels: {{ include "marline.labels" (list . "node") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- range list "cluster-secret" "admin-password" "app-password" "backup-password" "monitor-password" }}
  {{ . }}: {{ get $stored . | default (randAlphaNum 48 | b64enc) | quote }}
  {{- end }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $authority := dict }}
{{- with (lookup "v1" "Secret" .Release.Namespace (print $name "-ca")).data }}
  {{- $authority = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
  {{- $authority = genCAWithKey (print $name " authority") 3650 (genPrivateKey "ecdsa") }}
{{- end }}
{{- $hosts := append (include "marline.hosts" . | splitList ",") (print "*." (include "marline.domain" .)) }}
{{- /* Each upgrade renews the certificate. localhost is for kubectl port-forward. */}}
{{- $certificate := genSignedCertWithKey $name (list "127.0.0.1") (append $hosts "localhost") 825 $authority (genPrivateKey "ecdsa") }}
---
# No pod mounts the key of the authority.
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-ca
  labels: {{ include "marline.labels" (list . "node") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  tls.crt: {{ b64enc $authority.Cert }}
  tls.key: {{ b64enc $authority.Key }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "marline.tlsSecret" . }}
  labels: {{ include "marline.labels" (list . "node") }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
