# Alerts for Prometheus. docs/reference/monitoring.md describes the metrics.
groups:
  - name: marline
    rules:
      - alert: MarlineDanger
        # Other rules report the remaining kinds.
        expr: max by (job, kind) (marline_health{kind!~"unreachable|disk"}) == 2
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has a failure of the kind {{ $labels.kind }}. marline doctor names the next step."
      - alert: MarlineWarning
        expr: max by (job, kind) (marline_health{kind!="backup"}) > 0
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
        expr: max by (node, shard) (marline_replica_lag_entries) > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is {{ $value }} entries behind in shard {{ $labels.shard }}."
      - alert: MarlineSlowDisk
        expr: histogram_quantile(0.99, rate(marline_sync_seconds_bucket[5m])) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of the log of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)."
      - alert: MarlineSlowCommits
        expr: histogram_quantile(0.99, rate(marline_commit_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Commits of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99): look at the disks of all replicas, and the network."
      - alert: MarlineHighLatency
        expr: histogram_quantile(0.99, rate(marline_request_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a reply (p99)."
      - alert: MarlineManyElections
        expr: max by (shard) (changes(marline_replica_term[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} changes its leader often: look at the network and the load of the nodes."
      - alert: MarlineCertificateEnds
        expr: marline_certificate_days_left < 14 or marline_balancer_certificate_days_left < 14
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value }} days: see docs/security.md."
