{{- $name := include "marline.name" . }}
{{- $labels := include "marline.labels" (list . "node") }}
{{- $options := dict "maxmemory" (print (div (mul (include "marline.mebibytes" .Values.nodes.memory) 3) 4) "mb") }}
{{- with .Values.nodes.tiering }}
  {{- $_ := set $options "tiering-size" (print (include "marline.mebibytes" .) "mb") }}
{{- end }}
{{- if .Values.backup.enabled }}
  {{- $unit := get (dict "m" 1 "h" 60 "d" 1440) (regexFind "[mhd]$" .Values.backup.every) }}
  {{- $_ := set $options "backup-max-age" (print (add (mul (regexFind "^[0-9]+" .Values.backup.every) $unit) 60) "m") }}
{{- end }}
{{- range $option, $value := .Values.nodes.options }}
  {{- /* YAML reads yes and no as booleans, and Helm prints large numbers with an exponent. */}}
  {{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end }}
  {{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
  {{- $_ := set $options $option $value }}
{{- end }}

{{- define "marline.nodeEnvironment" -}}
- name: POD
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- {name: FIRST_NODES, value: {{ include "marline.firstNodes" . | quote }}}
- {name: MARLINE_HOST, value: "$(POD).{{ include "marline.domain" . }}"}
- {name: MARLINE_DATA, value: /data/node}
{{ include "marline.login" (list . "admin") }}
{{- end }}
# The names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{ $labels }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - {name: redis, port: 8001}
    - {name: http, port: 8101}
---
{{ include "marline.budget" (list . "node") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
  annotations: {marline/tls: {{ quote .Values.tls.enabled }}, marline/repair: {{ toJson .Values.repair | quote }}}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.nodes.count }}
  # No node is ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" "node") .Values.nodes.podAnnotations | toJson }}
    spec:
      {{- include "marline.pod" (list . .Values.nodes) | nindent 6 }}
      topologySpreadConstraints:
        {{- include "marline.spread" (list . "node") | nindent 8 }}
      {{- if not .Values.nodes.shareMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
      {{- end }}
      initContainers:
        - name: prepare
          {{- include "marline.container" (list . .Values.nodes) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/prepare.sh" | nindent 14 }}
          env:
            {{- include "marline.nodeEnvironment" . | nindent 12 }}
            - {name: APP_RULES, value: {{ replace "$" "$$" .Values.auth.appRules | quote }}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: recovery, mountPath: /recovery, readOnly: true}
            - {name: users, mountPath: /users}
      containers:
        - name: node
          {{- include "marline.container" (list . .Values.nodes) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              # The login is for the tools of kubectl exec. The node would take it as the password of the default user.
              unset MARLINE_PASSWORD_FILE
              # Without a survivor in their list, three empty nodes would create another cluster.
              if [ -s /recovery/seed ] && [ ! -e "$MARLINE_DATA/map" ]; then
                  FIRST_NODES="$FIRST_NODES,$(cat /recovery/seed).${MARLINE_HOST#*.}:8001"
              fi
              exec marline --cluster "$FIRST_NODES" --availability-zone "${ZONE:-$MACHINE}" "$@"
            - marline
          args:
            - {{ include "marline.bind" . }}
            - --http-port=8101
            - --http-hosts={{ include "marline.hosts" . }}
            - --announce=$(MARLINE_HOST):8001
            - --cluster-secret-file=/secrets/cluster-secret
            - --users=/users/users
            {{- if .Values.tls.enabled }}
            - --tls-cert=/secrets/tls.crt
            - --tls-key=/secrets/tls.key
            {{- end }}
            {{- range $option, $value := $options }}
            - {{ print "--" $option "=" $value | replace "$" "$$" | quote }}
            {{- end }}
          env:
            {{- include "marline.nodeEnvironment" . | nindent 12 }}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # marline import stores its standard input there.
            - {name: TMPDIR, value: /data}
          ports:
            - {name: redis, containerPort: 8001}
            - {name: http, containerPort: 8101}
          {{- include "marline.probes" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: recovery, mountPath: /recovery, readOnly: true}
            - {name: users, mountPath: /users, readOnly: true}
      volumes:
        {{- include "marline.recovery" . | nindent 8 }}
        - name: users
          emptyDir: {medium: Memory}
        {{- $keys := list "cluster-secret" "admin-password" "app-password" "backup-password" "monitor-password" }}
        {{- include "marline.secrets" (list . $keys (list "ca.crt" "tls.crt" "tls.key")) | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.nodes.storage }}}
