# Prometheus alert rules. Each cluster is one scrape job, whose name starts with `hedgerow`.
groups:
  - name: hedgerow
    rules:
      - alert: HedgerowNodeUnreachable
        expr: up{job=~"hedgerow.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."

      - alert: HedgerowClusterUnavailable
        expr: |
          max by (job) (hedgerow_cluster_up) == 0
          or max by (job) (up{job=~"hedgerow.*"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No node can report the cluster's status."

      - alert: HedgerowClusterCritical
        expr: max by (job) (hedgerow_cluster_health{health="critical"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some data cannot be read or written; see `hedgerow status`."

      - alert: HedgerowNodeDown
        expr: max by (job) (hedgerow_cluster_nodes{state="down"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Nodes that are down: {{ $value }}."

      - alert: HedgerowGroupWithoutLeader
        expr: max by (job, group) (hedgerow_raft_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Raft group {{ $labels.group }} has no leader."

      - alert: HedgerowPoolFailed
        expr: hedgerow_pool_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.pool }} of {{ $labels.node }} has failed."

      - alert: HedgerowPoolNearlyFull
        expr: |
          hedgerow_pool_used_bytes
          / (hedgerow_pool_used_bytes + hedgerow_pool_available_bytes) >= 0.8
          unless on (job) hedgerow_cluster_health{health="ok"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.pool }} of {{ $labels.node }} is at least 80 % full."

      - alert: HedgerowDisksDegraded
        expr: max by (job) (hedgerow_cluster_disks_by_health{health="degraded"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Disks that lack copies or cannot meet their policy: {{ $value }}."

      - alert: HedgerowDamagedCopies
        expr: max by (job) (hedgerow_cluster_damaged_copies) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Damaged copies that are not repaired: {{ $value }}."

      - alert: HedgerowCodingBlocked
        expr: max by (job) (hedgerow_cluster_erasure_blocked_disks) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Disks whose erasure coding is held back: {{ $value }}."

      - alert: HedgerowBackupsBehind
        expr: max by (job, state) (hedgerow_cluster_scheduled_backups{state=~"failed|overdue"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Scheduled backups in the state {{ $labels.state }}: {{ $value }}."

      - alert: HedgerowMirrorLagging
        expr: max by (job, mirror) ((hedgerow_mirror_lag_seconds < Inf) > hedgerow_mirror_lag_limit_seconds)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} lags by more than its interval explains; see `hedgerow mirror show {{ $labels.mirror }}`."

      - alert: HedgerowMirrorUnprotected
        expr: max by (job, mirror) (hedgerow_mirror_lag_seconds) == Inf
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} has no finished point; see `hedgerow mirror show {{ $labels.mirror }}`."

      - alert: HedgerowMirrorHoldsSpace
        expr: max by (job, mirror) (hedgerow_mirror_held_bytes) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} holds space for an overdue peer; see `hedgerow mirror show {{ $labels.mirror }}`."

      - alert: HedgerowMirrorFailing
        expr: max by (job, mirror) (hedgerow_mirror_failing) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The rounds of mirror {{ $labels.mirror }} fail; see `hedgerow mirror show {{ $labels.mirror }}`."

      - alert: HedgerowPeerSilent
        expr: min by (job, peer) (hedgerow_mirror_peer_up) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Peer {{ $labels.peer }} does not answer; see `hedgerow mirror list`."

      - alert: HedgerowMirrorSplitBrain
        expr: max by (job, mirror) (hedgerow_mirror_state{state="split-brain"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Mirror {{ $labels.mirror }} is primary here, and so was its peer when last seen; see `hedgerow mirror show {{ $labels.mirror }}`."

      - alert: HedgerowMirrorStopped
        expr: |
          max by (job, mirror) (
            hedgerow_mirror_state{
              state=~"incomplete|ready-to-promote|needs-resync|no-primary|unconfirmed|orphaned"
            }
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} needs an operator; `hedgerow mirror show {{ $labels.mirror }}` has the next command."

      - alert: HedgerowMirrorsUnknown
        expr: max by (job) (hedgerow_mirrors_up) == 0 and max by (job) (hedgerow_cluster_up) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No node can list the mirrors; try `hedgerow mirror list`."

      - alert: HedgerowKeyUnavailable
        expr: hedgerow_conditions{cause="key"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node }} cannot unwrap keys; see `hedgerow kms status`."

      - alert: HedgerowIoBlocked
        expr: hedgerow_conditions{cause!~"key|held|slow|replica_lag|replica_damaged|mtu|drive_hung|drive_failing|bucket_key|events|job|address|data_directory"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "I/O is blocked at {{ $labels.node }} ({{ $labels.cause }}); see `hedgerow alert list`."

      - alert: HedgerowHostWaits
        expr: hedgerow_conditions{cause=~"held|slow"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A host waits at {{ $labels.node }} ({{ $labels.cause }}); see `hedgerow alert list`."

      - alert: HedgerowFaultFound
        expr: hedgerow_conditions{cause=~"replica_damaged|mtu|drive_hung|bucket_key|job|address"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has found a fault ({{ $labels.cause }}); `hedgerow alert list` says where."

      - alert: HedgerowDriveFailing
        expr: hedgerow_conditions{cause="drive_failing"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A drive of {{ $labels.node }} predicts its failure; `hedgerow pool drives` says which."

      - alert: HedgerowDataDirectoryFull
        expr: hedgerow_conditions{cause="data_directory"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The data directory of {{ $labels.node }} is full or nearly so."

      - alert: HedgerowDisksNotExported
        expr: max by (job, severity) (hedgerow_cluster_unexported_disks) > 0
        for: 5m
        annotations:
          summary: "Disks that no node exports: {{ $value }}; see `hedgerow alert list`."

      - alert: HedgerowUpgradeUnfinished
        expr: max by (job) (hedgerow_cluster_upgrade_unfinished) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The upgrade is not finished; see `hedgerow cluster upgrade --check`."

      - alert: HedgerowEventsUndelivered
        expr: hedgerow_bucket_events_waited_seconds >= 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Events of the bucket {{ $labels.bucket }} wait for delivery; try `hedgerow destination test`."

      - alert: HedgerowEventQueueFull
        expr: hedgerow_bucket_events_queued >= hedgerow_bucket_events_limit
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The bucket {{ $labels.bucket }} refuses changes, since its event queue is full; see `hedgerow alert list`."

      - alert: HedgerowReplicaLagging
        expr: hedgerow_conditions{cause="replica_lag"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} sees a metadata replica lag; see `hedgerow alert list`."

      - alert: HedgerowRequestsFail
        expr: sum by (job, node) (rate(hedgerow_proxy_errors_total[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests of hosts fail at {{ $labels.node }}."

      - alert: HedgerowSlowWrites
        expr: |
          histogram_quantile(0.99,
            sum by (job, node, le) (rate(hedgerow_proxy_latency_seconds_bucket{op="write"}[2m]))
          ) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in 100 writes at {{ $labels.node }} takes over 1 s; see `hedgerow why`."

      - alert: HedgerowClockSkew
        expr: abs(hedgerow_clock_offset_seconds) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.node }} differs from the cluster's; synchronise it (NTP)."

      - alert: HedgerowCertificateExpires
        expr: |
          hedgerow_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or hedgerow_certificate_expiry_timestamp_seconds{certificate=~"host.*|kmip.*"}
            - time() < 30 * 86400
          or hedgerow_certificate_expiry_timestamp_seconds{certificate="authority"}
            - time() < 90 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.node }} expires soon."

      - alert: HedgerowCredentialExpires
        expr: |
          max by (job, kind, name, tenant) (hedgerow_cluster_credential_warning_timestamp_seconds)
            < time()
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} expires soon, or has expired."

      - alert: HedgerowAccessSuspended
        expr: max by (job) (hedgerow_cluster_suspended_credentials) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A recovery has suspended some clients; see `hedgerow recover suspended`."
