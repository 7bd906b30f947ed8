# promtool test rules alerts.test.yml
#
# In each test the condition begins at minute 10. The alert is silent until its `for` has passed.
rule_files: [alerts.yml]

tests:
  - interval: 1m
    input_series:
      - series: up{job="hedgerow",instance="node-1:7480"}
        values: 1x9 0x30
    alert_rule_test:
      - { alertname: HedgerowNodeUnreachable, eval_time: 11m }
      - alertname: HedgerowNodeUnreachable
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", instance: "node-1:7480" }
            exp_annotations:
              summary: "Prometheus cannot scrape node-1:7480."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_up{job="hedgerow",instance="a"}
        values: 0x40
      - series: hedgerow_cluster_up{job="hedgerow",instance="b"}
        values: 1x9 0x30
    alert_rule_test:
      - { alertname: HedgerowClusterUnavailable, eval_time: 11m }
      - alertname: HedgerowClusterUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical" }
            exp_annotations:
              summary: "No node can report the cluster's status."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_health{job="hedgerow",health="critical"}
        values: 0x9 1x30
      - series: hedgerow_cluster_health{job="hedgerow",health="degraded"}
        values: 1x9 0x30
    alert_rule_test:
      - { alertname: HedgerowClusterCritical, eval_time: 10m }
      - alertname: HedgerowClusterCritical
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical" }
            exp_annotations:
              summary: "Some data cannot be read or written; see `hedgerow status`."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_nodes{job="hedgerow",instance="a",state="down"}
        values: 0x9 1x30
      - series: hedgerow_cluster_nodes{job="hedgerow",instance="b",state="down"}
        values: 0x9 1x30
    alert_rule_test:
      - { alertname: HedgerowNodeDown, eval_time: 14m }
      - alertname: HedgerowNodeDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "Nodes that are down: 1."

  - interval: 1m
    input_series:
      - series: hedgerow_raft_has_leader{job="hedgerow",node="a",group="2"}
        values: 0x40
      - series: hedgerow_raft_has_leader{job="hedgerow",node="b",group="2"}
        values: 1x9 0x30
    alert_rule_test:
      - { alertname: HedgerowGroupWithoutLeader, eval_time: 10m }
      - alertname: HedgerowGroupWithoutLeader
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical", group: "2" }
            exp_annotations:
              summary: "Raft group 2 has no leader."

  - interval: 1m
    input_series:
      - series: hedgerow_pool_up{job="hedgerow",node="node-1",pool="pool-0"}
        values: 1x9 0x30
    alert_rule_test:
      - { alertname: HedgerowPoolFailed, eval_time: 10m }
      - alertname: HedgerowPoolFailed
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", pool: "pool-0" }
            exp_annotations:
              summary: "pool-0 of node-1 has failed."

  - interval: 1m
    input_series:
      - series: hedgerow_pool_used_bytes{job="hedgerow",node="node-1",pool="pool-0"}
        values: 79x9 80x30
      - series: hedgerow_pool_available_bytes{job="hedgerow",node="node-1",pool="pool-0"}
        values: 21x9 20x30
    alert_rule_test:
      - { alertname: HedgerowPoolNearlyFull, eval_time: 19m }
      - alertname: HedgerowPoolNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", pool: "pool-0" }
            exp_annotations:
              summary: "pool-0 of node-1 is at least 80 % full."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_disks_by_health{job="hedgerow",health="degraded"}
        values: 0x9 4x40
    alert_rule_test:
      - { alertname: HedgerowDisksDegraded, eval_time: 39m }
      - alertname: HedgerowDisksDegraded
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "Disks that lack copies or cannot meet their policy: 4."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_damaged_copies{job="hedgerow"}
        values: 0x9 2x30
    alert_rule_test:
      - { alertname: HedgerowDamagedCopies, eval_time: 24m }
      - alertname: HedgerowDamagedCopies
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "Damaged copies that are not repaired: 2."

  - interval: 1m
    input_series:
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="key"}
        values: 0x9 1x30
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="recovery"}
        values: 0x9 1x30
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="held"}
        values: 0x9 1x30
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="replica_lag"}
        values: 0x9 1x30
    alert_rule_test:
      - { alertname: HedgerowKeyUnavailable, eval_time: 10m }
      - alertname: HedgerowKeyUnavailable
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical", node: "node-1", cause: "key" }
            exp_annotations:
              summary: "node-1 cannot unwrap keys; see `hedgerow kms status`."
      - { alertname: HedgerowIoBlocked, eval_time: 10m }
      - alertname: HedgerowIoBlocked
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical", node: "node-1", cause: "recovery" }
            exp_annotations:
              summary: "I/O is blocked at node-1 (recovery); see `hedgerow alert list`."
      - { alertname: HedgerowHostWaits, eval_time: 10m }
      - alertname: HedgerowHostWaits
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", cause: "held" }
            exp_annotations:
              summary: "A host waits at node-1 (held); see `hedgerow alert list`."
      - { alertname: HedgerowReplicaLagging, eval_time: 10m }
      - alertname: HedgerowReplicaLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", cause: "replica_lag" }
            exp_annotations:
              summary: "node-1 sees a metadata replica lag; see `hedgerow alert list`."

  - interval: 1m
    input_series:
      - series: hedgerow_proxy_errors_total{job="hedgerow",node="node-1",op="write"}
        values: 3x9 4+1x30
    alert_rule_test:
      - { alertname: HedgerowRequestsFail, eval_time: 14m }
      - alertname: HedgerowRequestsFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1" }
            exp_annotations:
              summary: "Requests of hosts fail at node-1."

  - interval: 1m
    input_series:
      - series: hedgerow_proxy_latency_seconds_bucket{job="hedgerow",node="node-1",op="write",le="0.5"}
        values: 0+100x9 900x30
      - series: hedgerow_proxy_latency_seconds_bucket{job="hedgerow",node="node-1",op="write",le="4"}
        values: 0+100x40
      - series: hedgerow_proxy_latency_seconds_bucket{job="hedgerow",node="node-1",op="write",le="+Inf"}
        values: 0+100x40
    alert_rule_test:
      - { alertname: HedgerowSlowWrites, eval_time: 19m }
      - alertname: HedgerowSlowWrites
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1" }
            exp_annotations:
              summary: "One in 100 writes at node-1 takes over 1 s; see `hedgerow why`."

  - interval: 1m
    input_series:
      - series: hedgerow_clock_offset_seconds{job="hedgerow",node="node-1"}
        values: 0 0 -3600x5
    alert_rule_test:
      - { alertname: HedgerowClockSkew, eval_time: 2m }
      - alertname: HedgerowClockSkew
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1" }
            exp_annotations:
              summary: "The clock of node-1 differs from the cluster's; synchronise it (NTP)."

  - interval: 1m
    input_series:
      - series: hedgerow_certificate_expiry_timestamp_seconds{job="hedgerow",node="node-1",certificate="node"}
        values: 1210170x40
    alert_rule_test:
      - { alertname: HedgerowCertificateExpires, eval_time: 14m }
      - alertname: HedgerowCertificateExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", certificate: "node" }
            exp_annotations:
              summary: "The node certificate of node-1 expires soon."

  - interval: 1m
    input_series:
      - series: hedgerow_certificate_expiry_timestamp_seconds{job="hedgerow",node="node-1",certificate="kmip"}
        values: 2592570x40
      - series: hedgerow_cluster_credential_warning_timestamp_seconds{job="hedgerow",kind="token",name="ci"}
        values: 570x40
      - series: hedgerow_cluster_suspended_credentials{job="hedgerow"}
        values: 0x9 2x30
    alert_rule_test:
      - { alertname: HedgerowCertificateExpires, eval_time: 14m }
      - { alertname: HedgerowCredentialExpires, eval_time: 14m }
      - { alertname: HedgerowAccessSuspended, eval_time: 14m }
      - alertname: HedgerowCertificateExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", certificate: "kmip" }
            exp_annotations:
              summary: "The kmip certificate of node-1 expires soon."
      - alertname: HedgerowCredentialExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", kind: "token", name: "ci" }
            exp_annotations:
              summary: "The token ci expires soon, or has expired."
      - alertname: HedgerowAccessSuspended
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "A recovery has suspended some clients; see `hedgerow recover suspended`."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_scheduled_backups{job="hedgerow", state="ok"}
        values: 5x40
      - series: hedgerow_cluster_scheduled_backups{job="hedgerow", state="failed"}
        values: 0x9 2x30
    alert_rule_test:
      - { alertname: HedgerowBackupsBehind, eval_time: 24m }
      - alertname: HedgerowBackupsBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: "hedgerow", state: "failed", severity: "warning" }
            exp_annotations:
              summary: "Scheduled backups in the state failed: 2."

  - interval: 1m
    input_series:
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="mtu"}
        values: 1x20
      - series: hedgerow_pool_used_bytes{job="hedgerow",node="node-1",pool="flash"}
        values: 85x20
      - series: hedgerow_pool_available_bytes{job="hedgerow",node="node-1",pool="flash"}
        values: 15x20
      - series: hedgerow_cluster_health{job="hedgerow",node="node-2",health="ok"}
        values: 1x20
    alert_rule_test:
      - { alertname: HedgerowPoolNearlyFull, eval_time: 20m }
      - { alertname: HedgerowIoBlocked, eval_time: 20m }
      - alertname: HedgerowFaultFound
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", cause: "mtu" }
            exp_annotations:
              summary: "node-1 has found a fault (mtu); `hedgerow alert list` says where."

  - interval: 1m
    input_series:
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="data_directory"}
        values: 0x9 1x70
      - series: hedgerow_cluster_unexported_disks{job="hedgerow",severity="critical"}
        values: 0x9 2x70
      - series: hedgerow_cluster_unexported_disks{job="hedgerow",severity="warning"}
        values: 0x80
      - series: hedgerow_cluster_upgrade_unfinished{job="hedgerow"}
        values: 0x9 1x70
    alert_rule_test:
      - { alertname: HedgerowIoBlocked, eval_time: 20m }
      - alertname: HedgerowDataDirectoryFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", cause: "data_directory" }
            exp_annotations:
              summary: "The data directory of node-1 is full or nearly so."
      - { alertname: HedgerowDisksNotExported, eval_time: 14m }
      - alertname: HedgerowDisksNotExported
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical" }
            exp_annotations:
              summary: "Disks that no node exports: 2; see `hedgerow alert list`."
      - { alertname: HedgerowUpgradeUnfinished, eval_time: 69m }
      - alertname: HedgerowUpgradeUnfinished
        eval_time: 70m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "The upgrade is not finished; see `hedgerow cluster upgrade --check`."

  - interval: 1m
    input_series:
      - series: hedgerow_cluster_erasure_blocked_disks{job="hedgerow"}
        values: 0x9 2x30
    alert_rule_test:
      - { alertname: HedgerowCodingBlocked, eval_time: 24m }
      - alertname: HedgerowCodingBlocked
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "Disks whose erasure coding is held back: 2."

  - interval: 1m
    input_series:
      - series: hedgerow_mirror_lag_seconds{job="hedgerow",mirror="db"}
        values: 900x20
      - series: hedgerow_mirror_lag_seconds{job="hedgerow",mirror="new"}
        values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf
      - series: hedgerow_mirror_lag_seconds{job="hedgerow",mirror="good"}
        values: 300x20
      - series: hedgerow_mirror_lag_limit_seconds{job="hedgerow",mirror="db"}
        values: 660x20
      - series: hedgerow_mirror_lag_limit_seconds{job="hedgerow",mirror="new"}
        values: 660x20
      - series: hedgerow_mirror_lag_limit_seconds{job="hedgerow",mirror="good"}
        values: 660x20
      - series: hedgerow_mirror_held_bytes{job="hedgerow",mirror="db"}
        values: 4096x20
      - series: hedgerow_mirror_failing{job="hedgerow",mirror="new"}
        values: 1x20
      - series: hedgerow_mirror_peer_up{job="hedgerow",peer="fra"}
        values: 0x20
      - series: hedgerow_mirror_state{job="hedgerow",mirror="db",state="split-brain"}
        values: 1x20
      - series: hedgerow_mirror_state{job="hedgerow",mirror="old",state="orphaned"}
        values: 1x20
      - series: hedgerow_mirror_state{job="hedgerow",mirror="good",state="mirroring"}
        values: 1x20
      - series: hedgerow_mirrors_up{job="hedgerow"}
        values: 0x20
      - series: hedgerow_cluster_up{job="hedgerow"}
        values: 1x20
    alert_rule_test:
      - alertname: HedgerowMirrorLagging
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", mirror: "db" }
            exp_annotations:
              summary: "Mirror db lags by more than its interval explains; see `hedgerow mirror show db`."
      - alertname: HedgerowMirrorUnprotected
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", mirror: "new" }
            exp_annotations:
              summary: "Mirror new has no finished point; see `hedgerow mirror show new`."
      - alertname: HedgerowMirrorHoldsSpace
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", mirror: "db" }
            exp_annotations:
              summary: "Mirror db holds space for an overdue peer; see `hedgerow mirror show db`."
      - alertname: HedgerowMirrorFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", mirror: "new" }
            exp_annotations:
              summary: "The rounds of mirror new fail; see `hedgerow mirror show new`."
      - alertname: HedgerowPeerSilent
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", peer: "fra" }
            exp_annotations:
              summary: "Peer fra does not answer; see `hedgerow mirror list`."
      - alertname: HedgerowMirrorSplitBrain
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical", mirror: "db" }
            exp_annotations:
              summary: "Mirror db is primary here, and so was its peer when last seen; see `hedgerow mirror show db`."
      - alertname: HedgerowMirrorStopped
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", mirror: "old" }
            exp_annotations:
              summary: "Mirror old needs an operator; `hedgerow mirror show old` has the next command."
      - alertname: HedgerowMirrorsUnknown
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning" }
            exp_annotations:
              summary: "No node can list the mirrors; try `hedgerow mirror list`."

  - interval: 1m
    input_series:
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="events"}
        values: 1x20
      - series: hedgerow_bucket_events_waited_seconds{job="hedgerow",node="node-1",bucket="photos"}
        values: 0+60x20
      - series: hedgerow_bucket_events_queued{job="hedgerow",node="node-1",bucket="photos"}
        values: 0+10x10 100x9
      - series: hedgerow_bucket_events_limit{job="hedgerow",node="node-1",bucket="photos"}
        values: 100x20
    alert_rule_test:
      - { alertname: HedgerowIoBlocked, eval_time: 5m }
      - { alertname: HedgerowEventQueueFull, eval_time: 9m }
      - alertname: HedgerowEventsUndelivered
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", bucket: "photos" }
            exp_annotations:
              summary: "Events of the bucket photos wait for delivery; try `hedgerow destination test`."
      - alertname: HedgerowEventQueueFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "critical", node: "node-1", bucket: "photos" }
            exp_annotations:
              summary: "The bucket photos refuses changes, since its event queue is full; see `hedgerow alert list`."

  - interval: 1m
    input_series:
      - series: hedgerow_conditions{job="hedgerow",node="node-1",cause="drive_failing"}
        values: 0x4 1x15
    alert_rule_test:
      - { alertname: HedgerowIoBlocked, eval_time: 10m }
      - { alertname: HedgerowDriveFailing, eval_time: 4m }
      - alertname: HedgerowDriveFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: "hedgerow", severity: "warning", node: "node-1", cause: "drive_failing" }
            exp_annotations:
              summary: "A drive of node-1 predicts its failure; `hedgerow pool drives` says which."
