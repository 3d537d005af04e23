# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Additions to deucalion-alerts.yml. They give more detail or an earlier notice, so one fault can
# send several notifications. Load them in a Prometheus outside the cluster, because a node that is
# cut off takes its own state for that of the cluster. deucalion-alerts.yml explains "#>".
groups:
- name: deucalion-optional
  rules:
  - alert: DeucalionNoLeader
    expr: sum by (job) (deucalion_raft_is_leader) == 0 unless on (job) deucalion_raft_has_leader == 1
    for: 30s
    keep_firing_for: 2m # if the last node fails too, keep firing until DeucalionAllNodesDown does
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} has no leader.'
      #> Run `deucalion peers`. If it shows a leader, the alert comes from a node that is cut off.
      #> Otherwise writes fail, so follow [`DeucalionNoQuorum`](#deucalionnoquorum).
      description: 'Writes and default reads fail. Check which nodes are running and whether they can reach each other on the cluster port (deucalion_raft_voters_heard, the logs). Start the nodes that are down; a quorum of the voters is enough. Force a recovery only if the quorum is permanently lost.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnoleader
  # DeucalionNoLeader covers a cluster without a leader.
  - alert: DeucalionNotCommitting
    expr: min by (job) (deucalion_cluster_progress_age_seconds) > 20 and sum by (job) (deucalion_raft_is_leader) > 0
    for: 30s
    keep_firing_for: 2m # each new leader commits a few entries before it stalls too
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} has a leader, but commits nothing.'
      #> Writes fail, and `/-/ready` on each node names the cause. Repair the hung disks, or the
      #> network if it drops large packets. No restart is needed.
      description: 'No sample is stored, and writes fail. /-/ready on each node names the cause. Check for hung disks, and for a network between the nodes that drops large packets (MTU).'
      #> To test the network, run `ping -M do -s 1472 node2` on another node. The size is the MTU,
      #> here 1500, minus 28.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnotcommitting
  - alert: DeucalionNoFailureTolerance
    expr: max by (job) (deucalion_raft_failure_tolerance) == 0 and max by (job) (deucalion_raft_voters_heard) < max by (job) (deucalion_raft_voters)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'One more failure will stop all writes to cluster {{ $labels.job }}.'
      description: 'Start the voters that "deucalion peers" lists as missing or, if they are permanently gone, remove each with "deucalion remove-peer --id=ID". The reachable voters are at most a bare quorum. A node that was stopped on purpose counts as a voter until it is removed.'
      #> Postpone any maintenance.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnofailuretolerance
  - alert: DeucalionNodeStale
    expr: deucalion_cluster_staleness_seconds > 30
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} may be {{ $value | humanizeDuration }} behind the leader.'
      description: 'Check that the node can reach the leader. If its commit index is further and further above its applied index, check its CPU and disk instead. The node is not ready, and rejects reads with status 503.'
      #> The indexes are in `deucalion_raft_commit_index` and `deucalion_fsm_applied_index`. On a
      #> slow node, also look for [write stalls](#deucalionwritesstalled) and a [waiting
      #> import](#deucalionimportwaiting).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodestale
  - alert: DeucalionClockOff
    expr: abs(deucalion_cluster_clock_offset_seconds) > 10
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}.'
      #> Compare all clocks with an external source, because two wrong ones
      #> [outvote](../background/how-it-works.md#clock-skew) the correct one. Correct the wrong clocks,
      #> and make sure that NTP is running. The node then resumes by itself.
      description: 'Correct the clock and make sure that NTP is running. The node then resumes automatically. Until then, it is not ready, gives up leadership if another node can lead, leaves all but its localhost targets to the other nodes, and returns status 503 for samples whose validity depends on which clock is right. The offset is relative to the clocks of the other nodes.'
      #> Until then, it is not ready, and hands over the leadership and all but its `localhost`
      #> targets. It returns status 503 for samples whose validity depends on which clock is right.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionclockoff
  # A node that is cut off pauses rules too, which is harmless while a leader evaluates all of them.
  - alert: DeucalionRulesHeld
    expr: max by (job) (deucalion_rules_held) > 0 unless on (job) (deucalion_rules_evaluating == 1 unless deucalion_island == 1 unless deucalion_rules_held > 0)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} has paused {{ $value }} rules.'
      description: 'During a migration, wait: the rules resume when it has imported their time range. Otherwise restore the quorum or free disk space. The rules resume 30 seconds later. Series from remote write and OTLP get no samples during an outage, so rules that need them are not evaluated. They raise no new alerts, and their records have a gap. Their firing alerts expire in Alertmanager if a majority of the nodes is silent.'
      #> See [held rules](../background/guarantees.md#rules-on-received-series). A node that is cut
      #> off fires this alert about itself if it cannot scrape the leader.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrulesheld
  - alert: DeucalionRuleTakeoverFailing
    expr: increase(deucalion_rules_takeover_failures_total[30m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} could not restore the rule state of the previous leader.'
      #> Check that the leader's `deucalion_rules_evaluating` is 1. Evaluation then rebuilds the
      #> state, but pending alerts start over, and firing alerts may resolve and fire again. If the
      #> alert recurs, [report](troubleshooting.md#report-a-problem) the error in the node's log.
      description: 'Pending alerts start over, and firing alerts may resolve and fire again. The log of the node lists the affected rules and the error.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionruletakeoverfailing
  - alert: DeucalionStoredRulesFailing
    expr: deucalion_rules_stored_groups_failed > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot load {{ $value }} stored rule groups.'
      #> The node's log names the [groups](configure.md#rules-api) and the reason. Usually its
      #> `--enable-feature` or `metric_name_validation_scheme` differs from that of the other nodes,
      #> or a namespace equals the path of a rule file. Configure the node like the others, or
      #> change the group.
      description: 'These groups of the rules API are not evaluated while this node is the leader. The log of the node names them and the reason.'
      #> The node hands over the leadership. If no node can load a group, the alerts of that group
      #> resolve.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionstoredrulesfailing
  # Only the leader exports the notification counters, so sum over the nodes to keep the alert
  # pending across a failover. The hold is longer than the range, so one dropped batch does not fire.
  - alert: DeucalionNotificationsFailing
    expr: sum by (job, alertmanager) (rate(prometheus_notifications_dropped_total[5m]) and on (job, instance) deucalion_raft_voters) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is dropping alerts for Alertmanager {{ $labels.alertmanager }}.'
      #> Repair or remove that Alertmanager, or correct the credentials. The log of the leader has
      #> the error. If `prometheus_notifications_queue_length` is at the queue's capacity, the
      #> Alertmanager is too slow.
      description: 'No node can deliver to this Alertmanager, or its queue overflows. The log of the leader has the error. Check that the Alertmanager is running and accepts the credentials of the nodes.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnotificationsfailing
  # The gauge includes a running check, so the hold is longer than the time limit of a check.
  - alert: DeucalionDigestIncomplete
    expr: max by (job) (deucalion_cluster_digest_unfinished_checks) >= 3
    for: 20m
    labels:
      severity: warning
    annotations:
      summary: 'The last {{ $value }} consistency checks of cluster {{ $labels.job }} did not finish.'
      description: 'Start or remove the member that the log of the leader names. If it is running, check its CPU and disk, because it must hash its data within 15 minutes. Frequent leader changes are another cause. A difference between the nodes could go unnoticed.'
      #> Search the log for `Consistency check is incomplete` and `Leader task failed`.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondigestincomplete
  - alert: DeucalionStateHealed
    expr: sum by (job, instance, what) (deucalion_cluster_heals_total) > 0 and on (job, instance) time() - process_start_time_seconds < 24 * 3600
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} found corrupt Raft state ({{ $labels.what }}) at its last start.'
      #> The node [repairs itself](../background/how-it-works.md#corruption) without a loss of data, but
      #> its disk has altered or lost a write. Check that the disk has no errors and honors fsync.
      #> Keep the `*.damaged` files until the node is ready and its `deucalion_cluster_recovering`
      #> is 0. If a majority is affected, [salvage their data](recovery.md#salvage-corrupt-data).
      description: 'The node moved the corrupt files aside, and its log gives their old and new location. It restores them from its peers or, for a snapshot, from the previous snapshot and the log. No data is lost, but the disk has altered or lost a write. The corrupt files are deleted one undo window after the repair.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionstatehealed
  - alert: DeucalionWritesNearLimit
    expr: deucalion_cluster_proposal_inflight_bytes / deucalion_cluster_proposal_inflight_limit_bytes > 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'In-flight writes on {{ $labels.instance }} are at {{ $value | humanizePercentage }} of the limit.'
      #> Above the limit, writers get status 503. If a sender is delivering a backlog, wait.
      #> Otherwise check `deucalion_raft_log_write_duration_seconds`, the leader's CPU usage and the
      #> [flushes](#deucalionmemtableswaiting), or lower `max_shards` on the senders.
      description: 'Above the limit, writers get status 503. Writes arrive faster than the cluster commits them. Check the log write latency on a majority of the nodes, the CPU usage of the leader, and the number of frozen memtables.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionwritesnearlimit
  - alert: DeucalionLogWriteSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(deucalion_raft_log_write_duration_seconds_bucket[5m]))) > 0.5
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'The 99th percentile of the Raft log write latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      #> If the node is the leader, run `deucalion transfer-leader`, because it delays every write.
      #> So does a slow majority. Check `iostat -x` and the kernel log for another process, a
      #> failing device or exhausted burst credits, and use a faster or dedicated disk.
      description: 'The disk is slow to fsync, for example because of another process, a failing device or exhausted burst credits. If this affects the leader or a majority of the nodes, it delays every write.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionlogwriteslow
  - alert: DeucalionNewestSampleOff
    expr: abs(deucalion_fsm_max_time_seconds - time()) > 900 and on (job, instance) sum by (job, instance) (rate(deucalion_fsm_entries_applied_total{kind="append"}[5m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest sample on {{ $labels.instance }} is {{ $value | humanizeDuration }} away from the current time, although samples are arriving.'
      #> Query `deucalion_fsm_max_time_seconds - time()`. If the result is positive, correct the
      #> clock of the writer or of the monitoring Prometheus, because valid samples may be rejected
      #> as too old. If it is negative, only a backfill or senders with a backlog are writing, and
      #> current queries are empty until they have caught up.
      description: 'The newest timestamp determines which samples are too old. If it is in the future, a writer or this Prometheus has a wrong clock, and valid samples may be rejected. If it is in the past, only old data is being written, by a backfill or by senders with a backlog.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnewestsampleoff
  - alert: DeucalionReplicaSilent
    expr: time() - max by (job, sender) (deucalion_replica_newest_sample_timestamp_seconds) > 300 and on (job) time() - max by (job) (deucalion_replica_newest_sample_timestamp_seconds) < 300
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Replica {{ $labels.sender }} has sent nothing to cluster {{ $labels.job }} for {{ $value | humanizeDuration }}.'
      description: 'Another replica is still sending, so the series that both have continue without a gap, but they will stop if that replica fails too. Check that the silent replica is running, and check its log for remote_write errors. If it was decommissioned, this alert resolves by itself.'
      #> That takes an hour, or the out-of-order window if that is longer.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionreplicasilent
  - alert: DeucalionScrapesOutOfMemory
    expr: increase(deucalion_scrape_given_up_total[5m]) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Scrapes on {{ $labels.instance }} are failing for lack of memory.'
      description: 'The Targets page shows which targets are affected, and why. Make them expose fewer series, split them, or add memory.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionscrapesoutofmemory
  - alert: DeucalionWritesThrottled
    expr: sum by (job, reason) (increase(deucalion_cluster_throttled_proposals_total[5m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is throttling remote write ({{ $labels.reason }}).'
      #> Senders get status 503 and fall behind, which is expected while one delivers a backlog.
      #> Otherwise, for `leader_flush` or `apply_queue`, try `deucalion transfer-leader`. For
      #> `majority_flush`, look for [failing flushes](#deucalionflushfailing). Then add memory or
      #> use faster disks.
      description: 'Samples arrive faster than they are flushed, so senders get status 503 and fall behind. This is expected while a sender delivers a backlog. Otherwise add memory or use faster disks.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionwritesthrottled
  - alert: DeucalionReadsRefused
    expr: sum by (job, reason) (increase(deucalion_reads_ended_total{reason=~"too_large|busy|memory"}[10m])) > 10
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is rejecting queries for lack of memory ({{ $labels.reason }}).'
      description: 'For "too_large", select fewer series, a shorter range or a longer step, because a single query needs more memory than a node has. For "busy" or "memory", run fewer queries at once, for example with recording rules for frequent dashboard queries.'
      #> [Find the expensive queries](load.md#find-expensive-queries), or add memory.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionreadsrefused
  - alert: DeucalionRetentionSizeExceeded
    expr: deucalion_storage_blocks_bytes / (deucalion_cluster_retention_limit_bytes > 0) > 1.2
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'The blocks of {{ $labels.instance }} take up {{ $value | humanizePercentage }} of its retention size.'
      description: 'Give all nodes the same limit, because old samples are dropped only when a majority exceeds it. If the limits are equal, this node needs more space for the same samples, usually because the old files of a migrated Prometheus prevent compaction, or because compaction is failing (deucalion_storage_merge_failures_total, deucalion_storage_disk_low). If all nodes exceed the limit, the oldest samples are waiting to be uploaded; see DeucalionHistoryDropPending.'
      #> `deucalion_cluster_retention_limit_bytes` has each node's limit.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionretentionsizeexceeded
  - alert: DeucalionMemtablesWaiting
    expr: deucalion_storage_frozen_memtables > deucalion_storage_frozen_memtables_limit / 2
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: '{{ $value }} memtables of {{ $labels.instance }} are waiting to be flushed.'
      #> Look for [failing flushes](#deucalionflushfailing). If `deucalion_storage_flush_seconds`
      #> shows slow ones, use a faster disk or ingest fewer samples. Writes stall when the queue is
      #> full.
      description: 'Writes stall when the limit is reached. The disk is too slow for the write load, or flushes are failing (see DeucalionFlushFailing).'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionmemtableswaiting
  - alert: DeucalionWritesStalled
    expr: rate(deucalion_storage_freeze_stall_seconds_total[5m]) > 0.1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Writes on {{ $labels.instance }} spend {{ $value | humanizePercentage }} of the time waiting for flushes.'
      description: 'If only the leader stalls, run "deucalion transfer-leader". Then reduce writes or deletes, add memory, use a faster disk, or fix failing flushes. A stalled follower falls behind, and a stalled leader slows down every write.'
      #> Deletes also stall writes. The node logs `Write stall`.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionwritesstalled
  - alert: DeucalionSnapshotTooOld
    expr: deucalion_raft_snapshot_age_seconds > 4 * 3600 and deucalion_raft_last_log_index - deucalion_raft_snapshot_index > 10000
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest snapshot of {{ $labels.instance }} is {{ $value | humanizeDuration }} old, and many entries have been logged since.'
      description: 'Check for failing snapshots (see DeucalionSnapshotFailing) and slow flushes (see DeucalionMemtablesWaiting). The log keeps growing, and a start after a crash replays it slowly.'
      #> If you must stop the node, use `SIGTERM`, so that it takes a snapshot first.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionsnapshottooold
  - alert: DeucalionRaftLogLarge
    expr: deucalion_raft_log_size_bytes > 4 * 2 ^ 30
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'The Raft log of {{ $labels.instance }} takes up {{ $value | humanize1024 }}B.'
      description: 'Check whether the snapshots of the node succeed. The log is not being truncated, and a restart replays all entries after the newest snapshot.'
      #> A high `deucalion_raft_snapshot_age_seconds` points to [failing
      #> snapshots](#deucalionsnapshotfailing). If the leader's
      #> `deucalion_remote_storage_behind_entries` is high, the log is kept for a [slow
      #> endpoint](#deucalionremotewritebehind).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionraftloglarge
  - alert: DeucalionHistoryUnreadable
    expr: increase(deucalion_history_fetch_failures_total[5m]) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Queries on {{ $labels.instance }} cannot read from object storage.'
      #> If queries of old samples fail with status 503, check the network and the credentials of
      #> the [bucket](long-term-storage.md#bucket-outages). For status 422, [restore the lost
      #> object](#deucalionhistoryblocksmissing).
      description: 'Queries for old data fail, while queries for local data still work. The error and the log of the node give the cause. Queries recover automatically once it is fixed.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryunreadable
  - alert: DeucalionHistoryAwaitsAdoption
    expr: deucalion_ship_blocks_awaiting_adoption > 0 and on (job, instance) deucalion_raft_is_leader == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot apply deletes or retention to {{ $value }} blocks until they are adopted.'
      #> The samples are hidden from queries, but stay in the bucket. Run `deucalion bucket adopt
      #> --dry-run` to see the blocks. If another server needs them, silence the alert. Otherwise
      #> [adopt them](long-term-storage.md#adopt-blocks), which **cannot be undone**.
      description: 'The samples are hidden from queries, but stay in object storage because this cluster did not write the blocks. If no other server needs them, run `deucalion bucket adopt`.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryawaitsadoption
  # A disk rollback fences the cluster for one hour, which must not trigger this alert.
  - alert: DeucalionHistorySecondWriter
    expr: deucalion_ship_fenced == 1 and on (job, instance) deucalion_raft_is_leader == 1
    for: 75m
    labels:
      severity: warning
    annotations:
      summary: 'A clone of cluster {{ $labels.job }} is writing to the same bucket.'
      description: 'Stop the clone, or change its external labels. It runs on a copy of the disks, with the same external labels. Both copies upload blocks, but neither compacts or deletes any.'
      #> The bucket's access log shows who writes under `deucalion/`. Compaction resumes an hour
      #> after the clone has stopped writing.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorysecondwriter
  - alert: DeucalionHistoryCacheFailing
    expr: increase(deucalion_history_cache_failures_total[15m]) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot write to its object storage cache.'
      description: 'Correct the ownership of objstore-cache/ in the data directory, free disk space, or lower --objstore.cache-size. The log of the node has the error. Queries succeed, but they fetch the same data repeatedly, which is slow and increases request costs.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorycachefailing
  - alert: DeucalionCatchUpStuck
    expr: deucalion_raft_catchup_active > 0 and increase(deucalion_raft_catchup_fetched_bytes_total[10m]) == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'The snapshot catch-up of {{ $labels.instance }} is making no progress.'
      description: 'Check for a firewall between the cluster ports, frequent leader changes, and a full disk on the node. The node is too far behind to replay the log, and needs a snapshot from the leader.'
      #> The node needs [free space](full-disk.md) for `deucalion_raft_catchup_missing_bytes`, in
      #> addition to `--storage.min-free`. Start with the user snapshots that you do not need. The
      #> node [deletes its outdated data itself](../background/how-it-works.md#snapshot-catch-up) once
      #> all other nodes are healthy.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncatchupstuck
  - alert: DeucalionCatchUpFailing
    expr: increase(deucalion_raft_catchup_failures_total[30m]) > 5
    labels:
      severity: warning
    annotations:
      summary: 'The snapshot catch-up of {{ $labels.instance }} keeps failing.'
      description: 'Fix the error in the log of the node. The data fetched so far is kept, so the catch-up resumes where it stopped.'
      #> Do not wipe the node. For checksum errors, also check the disk of the node that sends the
      #> snapshot.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncatchupfailing
  - alert: DeucalionRecovering
    expr: deucalion_cluster_recovering == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} has been recovering for an hour.'
      #> The node has [lost its Raft state](../background/how-it-works.md#corruption), and cannot
      #> vote until it has caught up, so **do not restart other nodes**. Wait while
      #> `deucalion_raft_catchup_fetched_bytes_total` increases, at up to
      #> `--cluster.snapshot-max-rate`. Otherwise see
      #> [`DeucalionCatchUpStuck`](#deucalioncatchupstuck).
      description: 'The node lost its log or its vote, or was started with an empty directory, and cannot vote until it has caught up. Check whether deucalion_raft_catchup_fetched_bytes_total is increasing. If not, see DeucalionCatchUpStuck.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrecovering
  - alert: DeucalionSettingDiffers
    expr: deucalion_cluster_setting_differs == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The {{ $labels.setting }} setting of {{ $labels.instance }} differs from the value that its cluster uses.'
      #> Compare both values in `deucalion peers`. The node's value takes effect once a majority of
      #> the voters has it. **A shorter retention time then [hides
      #> samples](retention.md#undo-a-change-of-the-retention), and a lower size limit deletes
      #> them.**
      #>
      #> Give all nodes the intended value. A flag takes effect only after `deucalion restart`, and
      #> a file after a reload.
      description: 'Give all nodes the intended value, then reload or restart them. "deucalion peers", settings_differences in /api/v1/cluster and the log of the node show both values. Cluster-wide settings follow a majority of the voters, so this value takes effect only once a majority has it.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionsettingdiffers
  - alert: DeucalionRolesDiffer
    expr: count by (job) (count by (job, hash) (deucalion_web_roles_hash_info)) > 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} enforce different roles.'
      description: 'Give all nodes the same --web.roles.file. roles_hash in /api/v1/cluster shows the roles of each node. The permissions of a client depend on the node that it reaches.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrolesdiffer
  - alert: DeucalionRolesReloadFailed
    expr: deucalion_web_roles_last_reload_successful == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.instance }} cannot load its roles file.'
      description: 'Fix the file named by --web.roles.file. The log of the node has the error. The previous roles stay in effect, including those that the new file revokes, and the node would fail to restart.'
      #> If the file is missing, [apply the cluster
      #> directory](configure.md#change-flags-users-or-certificates) again. The file reloads
      #> automatically.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrolesreloadfailed
  - alert: DeucalionImportWaiting
    expr: deucalion_raft_import_waiting == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} cannot apply the log because it lacks the blocks of an import.'
      description: 'Start the nodes that are down. This node fetches the blocks as soon as it can reach a peer that has them. Its log identifies the import.'
      #> If all nodes are running, check the free disk space, and the permissions of `imports/` in
      #> the data directory. The node falls behind meanwhile.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionimportwaiting
  - alert: DeucalionRemoteWriteFailing
    expr: max by (job, remote_name) (deucalion_remote_storage_failing) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot send to the remote-write endpoint {{ $labels.remote_name }}.'
      #> Fix the error in the log of the leader before the
      #> [backlog](../background/how-it-works.md#backlog) reaches its limit. If `deucalion peers`
      #> shows the leader as degraded with `cannot_remote_write`, the endpoint works for another
      #> node, so check the leader's credentials and network.
      description: 'The requests of the leader fail, and no other node can take over. The Raft log keeps the backlog, by default for at least two hours. The log of the leader has the error.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritefailing
  # A new leader can drop samples before its counter is first scraped. increase() misses those, so
  # the second operand matches a counter that is new and already above zero.
  - alert: DeucalionRemoteWriteDropping
    expr: group by (job, remote_name) (increase(deucalion_remote_storage_dropped_samples_total[15m]) > 0 or (deucalion_remote_storage_dropped_samples_total > 0 unless last_over_time(deucalion_remote_storage_dropped_samples_total[5m] offset 15m)))
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} has dropped samples for the remote-write endpoint {{ $labels.remote_name }}.'
      description: 'Read the response in the log of the leader. Usually, the endpoint rejected the samples with a 4xx status, and no other node was found that could send them. They are not sent again.'
      #> - For status 400, check the client certificates and the samples. Raise the endpoint's
      #> limits, or drop the series with `write_relabel_configs`.
      #> - For 401, 403 or 404, correct the credentials or the URL.
      #> - For 429, set `retry_on_http_429`.
      #> - If the alert follows a failover or island mode, give the endpoint an [out-of-order
      #> window](../background/how-it-works.md#merged-samples).
      #> - If the log has no response, see the reason in `prometheus_remote_storage_samples_dropped_total`
      #> and `prometheus_remote_storage_histograms_dropped_total`. Samples may exceed
      #> `sample_age_limit`, and histograms with custom buckets need remote write 2.0.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritedropping
