# docs/reference/kubernetes.md describes the chart. values.schema.json has the permitted values.

# Built from the Dockerfile. The chart also runs its sh, coreutils, grep and sed.
image: marline
imagePullPolicy: IfNotPresent
# Names of Secrets.
imagePullSecrets: []

# Whether nodes and balancers also listen on IPv6 addresses.
ipv6: false
# An upgrade is refused while a member is down, unless it changes this value, for example to the current time.
repair: ""

nodes:
  # At least 3. Change it only with helm, which lets the surplus nodes leave first.
  count: 3
  cpu: 500m
  # In Mi or Gi. maxmemory is three quarters of it.
  memory: 1Gi
  # Rarely used values that each node keeps only on its volume, such as 20Gi. Empty: all values stay in memory.
  tiering: ""
  # Kubernetes does not let these two change after the installation. An empty class selects the default one.
  storage: 5Gi
  storageClass: ""
  # Whether several nodes may run on one machine, as in a trial. The loss of that machine may then stop the cluster.
  shareMachines: false
  # Further options of docs/configuration.md, such as `maxmemory-policy: allkeys-lru`.
  options: {}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

balancer:
  # With 0, the Service leads to the nodes.
  count: 2
  # Event loops of each one. A loop uses up to one core.
  loops: 1
  cpu: 250m
  memory: 512Mi
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

service:
  type: ClusterIP
  annotations: {}
  # Further host names of the Service, for the generated certificate and for HTTP.
  hosts: []

auth:
  # A Secret with the keys cluster-secret, admin-password, app-password, backup-password and monitor-password.
  # If this is empty, the chart generates one.
  existingSecret: ""
  # The ACL rules of the user app.
  appRules: "~* &* +@all -@admin -@dangerous +info"

tls:
  enabled: true
  # A Secret with the keys tls.crt, tls.key and ca.crt. If this is empty, the chart generates one.
  existingSecret: ""

backup:
  enabled: true
  # In minutes (m), hours (h) or days (d). The health warns if a backup is an hour late.
  every: 6h
  keep: 28
  cpu: 100m
  memory: 256Mi
  storage: 20Gi
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

# Makes this release the standby of another cluster, the source.
standby:
  enabled: false
  # Nodes of the source, as HOST:PORT.
  source: []
  # The login at the source. The Secret has the key password, and ca.crt if the source has TLS.
  user: admin
  existingSecret: ""
  tls: true
  # The options --max-lag (in seconds), --replace (the cluster id of this release) and --allow-loss of
  # docs/reference/standby.md.
  maxLag: 60
  replace: ""
  allowLoss: false
  cpu: 250m
  # --buffer is a quarter of it.
  memory: 1Gi
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

monitoring:
  # operator: resources for the Prometheus Operator. files: a ConfigMap with files for Prometheus. none: neither.
  prometheus: none
  # The label `job` of the nodes' metrics. Each release that one Prometheus scrapes needs its own.
  job: marline
  # The labels by which Prometheus selects these resources.
  labels: {}
