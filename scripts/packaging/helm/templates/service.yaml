{{- $labels := include "marline.labels" (list . (gt (int .Values.balancer.count) 0 | ternary "balancer" "node")) }}
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "marline.name" . }}
  labels: {{ $labels }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: {{ $labels }}
  ports:
    - {name: redis, port: 8001}
    - {name: http, port: 8101}
