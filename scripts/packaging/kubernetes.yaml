# A cluster of three nodes; clients connect to marline:8001. Push the image to your registry, and name it below.
#   kubectl create secret generic marline \
#     --from-literal=cluster-secret="$(openssl rand -hex 32)" --from-literal=password="$(openssl rand -hex 32)"
#   kubectl apply -f scripts/packaging/kubernetes.yaml
apiVersion: v1
kind: Service
metadata:
  name: marline
spec:
  selector: {app.kubernetes.io/name: marline}
  ports:
    - {name: redis, port: 8001}
    - {name: http, port: 8101}
---
# The names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: marline-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: marline}
  ports:
    - {name: redis, port: 8001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: marline
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: marline}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: marline
spec:
  serviceName: marline-nodes
  replicas: 3
  # No node is ready without a second one.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: marline}
  template:
    metadata:
      labels: {app.kubernetes.io/name: marline}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start would make the data files accessible to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: marline}
      containers:
        - name: marline
          image: marline
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: DOMAIN, value: marline-nodes.$(NAMESPACE).svc}
            # "::" if the pods have IPv6 addresses.
            - {name: MARLINE_BIND, value: 0.0.0.0}
            - {name: MARLINE_ANNOUNCE, value: "$(POD).$(DOMAIN):8001"}
            # Further pods join through these three.
            - {name: MARLINE_CLUSTER, value: "marline-0.$(DOMAIN):8001,marline-1.$(DOMAIN):8001,marline-2.$(DOMAIN):8001"}
            - {name: MARLINE_CLUSTER_SECRET_FILE, value: /secrets/cluster-secret}
            - {name: MARLINE_PASSWORD_FILE, value: /secrets/password}
            - {name: MARLINE_HTTP_HOSTS, value: "marline,marline.$(NAMESPACE),marline.$(NAMESPACE).svc"}
            # Three quarters of the limit below.
            - {name: MARLINE_MAXMEMORY, value: 768mb}
            # marline import and marline export keep long values there.
            - {name: TMPDIR, value: /data}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          ports:
            - {name: redis, containerPort: 8001}
            - {name: http, containerPort: 8101}
          # Succeeds while data are loaded. A long command may delay it by up to keepalive-limit, two minutes.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 15
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: marline, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
