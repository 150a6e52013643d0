# Alerts for Prometheus. docs/reference/monitoring.md describes them and the metrics.
groups:
  - name: marline
    rules:
      - alert: MarlineClusterDown
        # With service discovery, the targets may be gone instead of down.
        expr: |-
          max by (job) (up{job="marline"}) == 0
          or (absent(up{job="marline"}) and on (job) last_over_time(up{job="marline"}[1d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no node. Start the nodes; if they run, read the errors on its page of targets."
      - alert: MarlineNoNodeReady
        expr: max by (job) (marline_ready) == 0 unless max by (job) (marline_shards_without_majority) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nodes answer, but none is ready for requests. /readyz of each node names the reason."
      - alert: MarlineNodeNotReady
        expr: marline_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers, but is not ready for requests. Its /readyz names the reason."
      - alert: MarlineDanger
        # Other rules report the remaining kinds.
        expr: max by (job, kind) (marline_health{kind!~"unreachable|disk"}) == 2
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has a failure of the kind {{ $labels.kind }}. marline doctor names the next step."
      - alert: MarlineWarning
        expr: max by (job, kind) (marline_health{kind!~"backup|standby"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has a lasting problem of the kind {{ $labels.kind }}. marline doctor names the next step."
      - alert: MarlineBackupOld
        expr: max by (job, kind) (marline_health{kind="backup"}) > 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "No backup is younger than backup-max-age. Read why marline backup fails in its output."
      - alert: MarlineStandbyBehind
        # The nodes of both clusters count the lag, also while the service is down.
        expr: max by (job, kind) (marline_health{kind="standby"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The standby site does not keep up with its source. marline doctor on the standby names the cause."
      - alert: MarlineNodeDown
        expr: up{job="marline"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Its cluster works as long as most nodes do."
      - alert: MarlineWritesStopped
        expr: max by (job) (marline_shards_without_majority) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "A shard lacks a majority of its replicas and accepts no writes. Start the missing nodes."
      - alert: MarlineDiskFull
        expr: marline_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: it rejects writes. Free space; no restart is necessary."
      - alert: MarlineReplicaBehind
        # The follower lacks more entries than the last minute has added, whatever the rate of writes is.
        expr: |-
          count by (job, node, address) (
            (marline_replica_lag_entries
              > ignoring (node) group_left () (marline_replica_log_index - marline_replica_log_index offset 1m))
            * on (job, instance, node) group_left (address) marline_member
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The node {{ $labels.address }} is over a minute behind its leaders in {{ $value }} shards."
      - alert: MarlineSlowDisk
        # On an idle node, one stall is the p99 of its whole window. So here and below, `for` exceeds the window.
        expr: histogram_quantile(0.99, rate(marline_sync_seconds_bucket[3m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of the log of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)."
      - alert: MarlineSlowCommits
        expr: histogram_quantile(0.99, rate(marline_commit_seconds_bucket[3m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Commits of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99): look at the disks of all replicas, and the network."
      - alert: MarlineHighLatency
        expr: histogram_quantile(0.99, rate(marline_request_seconds_bucket[3m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a reply (p99)."
      - alert: MarlineManyElections
        expr: max by (job, shard) (changes(marline_replica_term[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} changes its leader often: look at the network and the load of the nodes."
      - alert: MarlineCertificateEnds
        # The level depends on the lifetime of the certificate.
        expr: marline_certificate_level > 0 or marline_balancer_certificate_level > 0
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} or its authority is due for renewal: see docs/security.md."
