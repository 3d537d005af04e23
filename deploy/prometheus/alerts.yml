# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Alerts for a Deucalion cluster. Load the file with rule_files in the Prometheus that scrapes the nodes (one that does
# not live in the cluster it watches; 2.42 or newer), all nodes of a cluster under one job. severity is "critical" for what wakes
# somebody up and "warning" for what can wait for the morning.
groups:
- name: deucalion-cluster
  rules:
  # The other alerts are about series of the nodes, and end when there are none. A cluster that was taken away for good
  # fires this for a day.
  - alert: DeucalionAllNodesDown
    expr: group by (job) (last_over_time(deucalion_raft_voters[1d])) unless on (job) group by (job) (deucalion_raft_voters)
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: 'No node of cluster {{ $labels.job }} is scraped.'
      description: 'All nodes are down, or this Prometheus reaches none. Start them with their data directories: a majority of the voters is enough. What is acknowledged is on their disks.'
  - alert: DeucalionNoLeader
    expr: sum by (job) (deucalion_raft_is_leader) == 0
    for: 30s
    keep_firing_for: 2m # until DeucalionAllNodesDown fires, should the last node go
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} has no leader.'
      description: 'Nothing can be written, and linearizable reads fail. See which nodes run and whether they reach each other on the cluster port (deucalion_gossip_members, the logs). Start the nodes that are down: a majority of the voters is enough. Only when a majority is lost for good, follow docs/how-to/quorum-loss.md.'
  - alert: DeucalionNoQuorum
    expr: sum by (job) (prometheus_ready and on (job, instance) deucalion_raft_voters) < floor(max by (job) (deucalion_raft_voters) / 2) + 1
    for: 1m
    keep_firing_for: 2m # as above
    labels:
      severity: critical
    annotations:
      summary: 'Only {{ $value }} nodes of cluster {{ $labels.job }} are ready, which is no majority.'
      description: 'Writes fail or are about to. /-/ready of each node says what it waits for. Start the nodes that are down first.'
  - alert: DeucalionNodeDown
    expr: max by (job) (deucalion_raft_voters) - count by (job) (deucalion_raft_voters) > 0
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: '{{ $value }} nodes of cluster {{ $labels.job }} are not scraped.'
      description: 'The cluster works while a majority does; one more failure may end that. Start the node, or, if it is gone for good, remove it from the cluster and add another.'
  - alert: DeucalionNoFailureTolerance
    expr: max by (job) (deucalion_raft_failure_tolerance) == 0 and max by (job) (deucalion_raft_voters_heard) < max by (job) (deucalion_raft_voters)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'One more failure ends all writes to cluster {{ $labels.job }}.'
      description: 'Some voters are missing, and the others are just a majority, or none. A node that was stopped on purpose counts until it is removed. "deucalion peers" names the missing ones: start them again, or, if they are gone for good, remove each with "deucalion remove-peer --id=ID".'
  # The series of a node that has just died is gone, so it is looked for in the past.
  - alert: DeucalionRestarting
    expr: changes(process_start_time_seconds[30m]) > 3 and on (job, instance) last_over_time(deucalion_raft_voters[30m])
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} was started {{ $value }} times in 30 minutes.'
      description: 'The end of its log says why it ends: a log entry of a newer version (upgrade this node), a disk that fails writes (replace it), or damage that its repair does not mend. A process that was killed, for want of memory say, leaves no end: then the next start says in the log, and last_end in /api/v1/cluster, what it was doing and how much memory it used. DeucalionNodeDown may come and go meanwhile.'
  - alert: DeucalionNodeNotReady
    expr: prometheus_ready == 0 and on (job, instance) deucalion_raft_voters
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} runs and is not ready.'
      description: 'It takes no queries. The answer of /-/ready and the log say why: no contact to a leader, catching up, or a stopped state machine.'
  - alert: DeucalionNodeStale
    expr: deucalion_cluster_staleness_seconds > 30
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} may be {{ $value | humanizeDuration }} behind the leader.'
      description: 'It answers bounded reads with 503. If entries wait to be applied (commit index above applied index), the node is too slow or its disk is; if not, it does not reach the leader.'
  - alert: DeucalionLeaderFlapping
    expr: max by (job) (increase(deucalion_cluster_leader_changes_total[15m])) > 4
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} changed its leader {{ $value | humanize }} times in 15 minutes.'
      description: 'Every election stops writes for about a second. Usual causes: CPU or disk starvation of the leader (log write latency), packet loss between the nodes, a node that restarts again and again.'
  - alert: DeucalionClockOff
    expr: abs(deucalion_cluster_clock_offset_seconds) > 10
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'The clock of {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}.'
      description: 'By the clocks of the other nodes. The node is not ready, does not lead if another can, scrapes nothing, and answers 503 to samples about which the clocks disagree. Set its clock right and see to it that NTP runs; it resumes by itself.'
  - alert: DeucalionNodeIDConflict
    expr: increase(deucalion_gossip_node_id_conflicts_total[15m]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} sees two live nodes with one node id.'
      description: 'A data directory was copied, or two nodes were given one --node.id. Stop the newer one at once, empty its data directory and give it an id of its own: two nodes with one vote can lose acknowledged writes.'
  - alert: DeucalionDutyFailing
    expr: increase(deucalion_cluster_duty_failures_total[30m]) > 5
    labels:
      severity: warning
    annotations:
      summary: 'Leader {{ $labels.instance }} keeps failing at its duty {{ $labels.duty }}.'
      description: 'retention: old data is not dropped and the disk fills up. settings: a changed configuration does not take effect. membership: nodes are not added or promoted. digest: the data of the nodes is not compared. The log of the leader says why.'

  - alert: DeucalionRulesNotEvaluated
    expr: sum by (job) (deucalion_rules_evaluating) == 0
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: 'No node of cluster {{ $labels.job }} evaluates rules.'
      description: 'No alert of the cluster fires and nothing is recorded. Without a majority no node evaluates: see DeucalionNoLeader. With a leader, its log says why the rules could not be taken over.'
  - alert: DeucalionRuleTakeoverFailing
    expr: increase(deucalion_rules_takeover_failures_total[30m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} could not take over the state of rules from the leader before.'
      description: 'Alerts that were pending begin anew, and those that fired may be notified as resolved and again. The log of the node names the rules and says why.'

- name: deucalion-integrity
  rules:
  - alert: DeucalionStateMachineFailed
    expr: deucalion_fsm_failed == 1
    labels:
      severity: critical
    annotations:
      summary: 'The state machine of {{ $labels.instance }} has stopped.'
      description: 'A log entry breaks an invariant; the log of the node tells which. The node has left Raft and serves no more. Keep its data directory for the report, empty it, and let the node fetch its state from the others.'
  - alert: DeucalionDigestMismatch
    expr: max by (job) (deucalion_cluster_digest_mismatch) > 0
    labels:
      severity: critical
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} hold different data at the same log index, or one cannot read its own.'
      description: 'This must never happen: a broken disk, memory or a bug. /api/v1/cluster and "deucalion digest" say which node it is. Take it out of the load balancer, keep its data directory for the report, empty it, and let the node fetch its state from the others. If a majority differs from each other, stop and report first.'
  - alert: DeucalionBlockDamaged
    expr: deucalion_storage_damaged == 1
    labels:
      severity: critical
    annotations:
      summary: 'A block on the disk of {{ $labels.instance }} is not what was written.'
      description: 'Reads of it fail; no wrong answer is given. The log of the node names the file. In a cluster the node exits, for its supervisor to start it again, and repairs the block from the others (DeucalionStateHealed tells afterwards); it waits with that until all others are well, so see to those first. A node without others needs a backup. Check the disk: it has changed or lost what was written to it.'
  - alert: DeucalionBlocksUnreadable
    expr: increase(deucalion_storage_scrub_failures_total[3h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot read all of its blocks.'
      description: 'So it is not known whether they are good. Too many open files, permissions that were changed, or a disk that fails: the log of the node names the file, the reason and what to do. Nothing is moved or deleted because of it.'
  - alert: DeucalionStateHealed
    expr: sum by (job, instance, what) (deucalion_cluster_heals_total) > 0 and on (job, instance) time() - process_start_time_seconds < 24 * 3600
    labels:
      severity: warning
    annotations:
      summary: 'The last start of {{ $labels.instance }} found its Raft {{ $labels.what }} damaged.'
      description: 'It has set that aside and gets it back from the others, or, a snapshot, from the one before and the log; /-/ready and deucalion_cluster_recovering tell when it has. Nothing is lost, but the disk has changed or lost what was written to it: check it. The log of the node names the file and where it was put.'

- name: deucalion-writes
  rules:
  - alert: DeucalionProposalsFailing
    expr: sum by (job, instance) (rate(deucalion_cluster_proposals_total{result!="ok"}[5m])) / sum by (job, instance) (rate(deucalion_cluster_proposals_total[5m])) > 0.01
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: '{{ $value | humanizePercentage }} of the proposals of {{ $labels.instance }} fail.'
      description: 'Writers get 503 and try again; nothing is lost while their queues hold. result="overloaded": too much is in flight, see DeucalionWritesNearLimit. result="no_leader": see the leader. Else see the log of the node.'
  - alert: DeucalionWritesNearLimit
    expr: deucalion_cluster_proposal_inflight_bytes / deucalion_cluster_proposal_inflight_limit_bytes > 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Writes in flight on {{ $labels.instance }} are at {{ $value | humanizePercentage }} of the limit.'
      description: 'Beyond it writers get 503. The cluster commits more slowly than it is written to: look at the log write latency of a majority of nodes, at the CPU of the leader, and at frozen memtables.'
  - alert: DeucalionLogWriteSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(deucalion_raft_log_write_duration_seconds_bucket[5m]))) > 0.5
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'One of a hundred writes to the Raft log of {{ $labels.instance }} takes {{ $value | humanizeDuration }}.'
      description: 'Its disk is slow to fsync: another process, a failing device, or a used-up burst budget. On the leader or on a majority this is the latency of every write. Past five seconds the node stops itself.'
  - alert: DeucalionSamplesRefused
    expr: sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) / (sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) + sum by (job) (rate(deucalion_remote_write_samples_total[10m]))) > 0.01
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} refuses {{ $value | humanizePercentage }} of the samples.'
      description: 'deucalion_remote_write_refused_samples_total says for which reason. duplicate: two writers send the same series with different values. out_of_order or too_old: late data; consider a larger out-of-order window. out_of_bounds: a writer with a wrong clock. invalid_*: a broken exporter. The answer of each write names the first few series.'
  - alert: DeucalionNewestSampleOff
    expr: abs(deucalion_fsm_max_time_seconds - time()) > 900 and on (job, instance) sum by (job, instance) (rate(deucalion_fsm_entries_applied_total{kind="append"}[5m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest sample of {{ $labels.instance }} is {{ $value | humanizeDuration }} away from now, and samples arrive.'
      description: 'The newest timestamp decides what is too old. In the future: a writer (or this Prometheus) has a wrong clock, and honest samples may be refused. In the past: only old data is written, a backfill or senders with a long queue.'
  # The cluster forgets a replica that is gone for good after an hour, or after the out-of-order window if that is longer. Then this ends.
  - alert: DeucalionReplicaSilent
    expr: time() - max by (job, sender) (deucalion_replica_newest_sample_timestamp_seconds) > 300 and on (job) time() - max by (job) (deucalion_replica_newest_sample_timestamp_seconds) < 300
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Replica {{ $labels.sender }} has sent nothing to cluster {{ $labels.job }} for {{ $value | humanizeDuration }}.'
      description: 'Another replica sends, and the series that both have go on without a gap. They end if that one fails too. See whether the replica runs, and what its log says of remote_write. If it was taken away for good, nothing is to be done: this alert ends by itself.'

- name: deucalion-memory
  rules:
  - alert: DeucalionSeriesNearLimit
    expr: max by (job) (deucalion_fsm_series / deucalion_series_limit or deucalion_series_label_bytes / deucalion_series_label_bytes_limit) > 0.8
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} has {{ $value | humanizePercentage }} of the series that its smallest node bears.'
      description: 'At the limit new series are refused, and known ones go on. The page Storage and "series" in /api/v1/cluster name the metrics and labels that grow, and the node that sets the limit. Remove the label at its source and delete the series, which makes room at once; or give the node more memory, or raise --storage.max-series.'
  - alert: DeucalionNewSeriesRefused
    expr: sum by (job) (increase(deucalion_remote_write_refused_samples_total{reason="too_many_series"}[5m]) or increase(deucalion_appender_refused_samples_total{reason="too_many_series"}[5m])) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} takes no new series.'
      description: 'It has as many as its smallest node bears, or a node is short of memory (deucalion_series_memory_short). New targets and new pods are missing, and alerts on them do not fire. What to do is as for DeucalionSeriesNearLimit.'
  - alert: DeucalionReadsRefused
    expr: sum by (job, reason) (increase(deucalion_reads_ended_total{reason=~"too_large|busy|memory"}[10m])) > 10
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} refuses queries for want of memory ({{ $labels.reason }}).'
      description: 'too_large: a query does not fit into a node, even alone; ask for fewer series, a shorter range or a longer step. busy and memory: there are more queries at once than the memory bears. Give the nodes more of it, or use recording rules for what dashboards ask all the time.'
  - alert: DeucalionWorkHeldBack
    expr: sum by (job, kind) (increase(deucalion_work_held_back_total[10m])) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} holds back a {{ $labels.kind }}, in the midst of which two nodes have ended.'
      description: 'held_back in /api/v1/cluster and the page Cluster name it. Everything else goes on. One node tries it again after ten minutes or more, and may end: remove the target, the rule or the query until then, and report the cause from the logs of the nodes.'

- name: deucalion-storage
  rules:
  - alert: DeucalionDiskLow
    expr: deucalion_storage_disk_low > 0
    labels:
      severity: critical
    annotations:
      summary: 'The disk of {{ $labels.instance }} is nearly full.'
      description: 'At 1 the node is not ready and hands leadership over, at 2 it takes no more entries; it resumes by itself. Make room or enlarge the disk: shorten the retention, remove user snapshots in snapshots/ below the data directory. Never remove files of raft/, snapshots-raft/ or live/ by hand.'
  - alert: DeucalionDiskFullSoon
    expr: predict_linear(deucalion_storage_free_bytes[6h], 24 * 3600) < 0 and deucalion_storage_free_bytes < 50 * 2 ^ 30
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'The disk of {{ $labels.instance }} will be full within a day.'
      description: 'Enlarge it, shorten the retention, or set a size-based one. Look for user snapshots that nobody needs any more.'
  - alert: DeucalionRetentionSizeExceeded
    expr: deucalion_storage_blocks_bytes / (deucalion_cluster_retention_limit_bytes > 0) > 1.2
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'The blocks of {{ $labels.instance }} take {{ $value | humanizePercentage }} of its retention size.'
      description: 'Old samples are dropped only when a majority of the nodes is above the limit. This one holds the same samples in more room, mostly because it could not merge its blocks (deucalion_storage_merge_failures_total, deucalion_storage_disk_low), or has a lower limit than the others. If all nodes are above it, the oldest samples wait for their upload: see DeucalionHistoryDropPending.'
  - alert: DeucalionFlushFailing
    expr: increase(deucalion_storage_flush_failures_total[15m]) > 0 or increase(deucalion_storage_merge_failures_total[15m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot write blocks.'
      description: 'Mostly a full disk; the log of the node tells. It tries again for ever, memory grows meanwhile, and writes wait once too many memtables are frozen. Where the disk itself fails a write, the process exits instead: see DeucalionRestarting.'
  - alert: DeucalionMemtablesWaiting
    expr: deucalion_storage_frozen_memtables > deucalion_storage_frozen_memtables_limit / 2
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: '{{ $value }} memtables of {{ $labels.instance }} wait to be flushed.'
      description: 'At the limit writes wait. The disk is too slow for what is written, or flushes fail (DeucalionFlushFailing).'
  - alert: DeucalionWritesStalled
    expr: rate(deucalion_storage_freeze_stall_seconds_total[5m]) > 0.1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Writes wait {{ $value | humanizePercentage }} of the time for the flusher of {{ $labels.instance }}.'
      description: 'All memtables are full and unflushed. Write less, give the node a faster disk, or look for failing flushes. On a follower this makes it fall behind; on the leader it slows every write.'
  - alert: DeucalionSnapshotFailing
    expr: sum by (job, instance) (increase(deucalion_raft_snapshots_total{result="error"}[15m])) > 0 or sum by (job, instance) (increase(deucalion_fsm_snapshot_failures_total[15m])) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Snapshots of {{ $labels.instance }} fail.'
      description: 'The Raft log cannot be shortened and grows until the disk is full. The log of the node tells why: mostly a full disk, or snapshots-raft/ on another file system than live/.'
  - alert: DeucalionSnapshotTooOld
    expr: deucalion_raft_snapshot_age_seconds > 4 * 3600 and deucalion_raft_last_log_index - deucalion_raft_snapshot_index > 10000
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest snapshot of {{ $labels.instance }} is {{ $value | humanizeDuration }} old, and much was logged since.'
      description: 'A crashed node replays everything after it, so restarts become slow, and the log grows. Look for failing snapshots and for a flusher that does not keep up.'
  - alert: DeucalionRaftLogLarge
    expr: deucalion_raft_log_size_bytes > 4 * 2 ^ 30
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'The Raft log of {{ $labels.instance }} takes {{ $value | humanize1024 }}B.'
      description: 'It is not shortened as it should be: see the snapshots of the node. A restart replays what is above the newest snapshot.'

- name: deucalion-history
  rules:
  # Every node exports the stall, also while the leader has no bucket and attempts no upload. Samples
  # that are still inside the out-of-order window are not due, so a long window is no stall.
  - alert: DeucalionHistoryNotShipped
    expr: deucalion_retention_upload_stall_seconds > 15 * 60 or increase(deucalion_ship_failures_total[1h]) > 10
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Uploads of {{ $labels.instance }} to object storage are stalled or failing.'
      description: 'Retention keeps the samples that are not uploaded, so the disks fill up; DeucalionHistoryDropPending fires before it gives up. The Storage page and the log of the leader name the cause: no access to the bucket, a leader without --objstore.config-file, missing external_labels, or a missing block.'
  - alert: DeucalionHistoryDropPending
    expr: max by (job) (deucalion_retention_upload_stall_seconds / deucalion_retention_upload_stall_limit_seconds) > 0.5 or max by (job) (deucalion_retention_size_waiting_for_upload) == 1
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} may soon drop samples that are not in object storage.'
      description: 'Either uploads have stalled for more than half of deucalion_retention_upload_stall_limit_seconds, or the retention size is exceeded by samples that are not uploaded. The retention size drops them after one hour of stalled uploads, or as soon as a majority of the nodes is low on disk space. Restore the uploads (see DeucalionHistoryNotShipped), or raise the retention on a majority of the nodes. The retention size must also hold the out-of-order window.'
  - alert: DeucalionHistoryLost
    expr: increase(deucalion_ship_lost_seconds_total[6h]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} dropped about {{ $value | humanizeDuration }} of samples that were never uploaded to object storage.'
      description: 'The log of {{ $labels.instance }} names the time range and the limit that forced the drop. Only a backup can restore the samples. The loss continues until uploads work again or the retention is raised.'
  - alert: DeucalionHistoryUnreadable
    expr: increase(deucalion_history_fetch_failures_total[5m]) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Queries on {{ $labels.instance }} do not get what they need from the object storage.'
      description: 'Queries of old history get an error, 503 or 422; those of what the nodes keep go on. The error and the log of the node say why: no way to the object storage, an access key that has expired, a missing object. It goes on by itself.'
  # All nodes report the next three gauges. The leader's value stands for the cluster.
  - alert: DeucalionHistoryBlocksMissing
    expr: deucalion_ship_missing_blocks > 0 and on (job, instance) deucalion_raft_is_leader == 1
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: '{{ $value }} blocks of cluster {{ $labels.job }} in object storage are incomplete, corrupt or left out.'
      description: 'Queries of their time fail or carry a warning. `deucalion bucket ls` names them. If something else deletes objects, such as a lifecycle rule or Thanos Compact, stop it first. Then restore the objects from a version or a copy of the bucket; see docs/how-to/long-term-storage.md.'
  - alert: DeucalionHistoryAwaitsAdoption
    expr: deucalion_ship_blocks_awaiting_adoption > 0 and on (job, instance) deucalion_raft_is_leader == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Deletes or the retention of cluster {{ $labels.job }} wait for the adoption of {{ $value }} blocks.'
      description: 'The samples are hidden from queries, but stay in object storage because this cluster did not write the blocks. If no other server needs them, run `deucalion bucket adopt`.'
  # A disk rollback fences the cluster for one hour, which does not alert.
  - alert: DeucalionHistorySecondWriter
    expr: deucalion_ship_fenced == 1 and on (job, instance) deucalion_raft_is_leader == 1
    for: 75m
    labels:
      severity: warning
    annotations:
      summary: 'A copy of cluster {{ $labels.job }} writes to the same object storage.'
      description: 'A clone of the disks runs with the same external labels. Both copies upload blocks, but neither compacts or deletes any. Stop the clone, or change its external labels.'
  - alert: DeucalionHistoryForeignChanges
    expr: increase(deucalion_ship_foreign_changes_total[1h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Something else changes the blocks of cluster {{ $labels.job }} in the object storage.'
      description: 'This is usually Thanos Compact: stop it, or exclude the external labels of this cluster with its --selector.relabel-config. The leader has removed the deletion marks, and its log names the blocks.'
  - alert: DeucalionHistoryCacheFailing
    expr: increase(deucalion_history_cache_failures_total[15m]) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot keep on its disk what it fetches from the object storage.'
      description: 'Queries are answered, but fetch the same again and again, which is slow and costs requests. Look at the room on the disk, and at who owns objstore-cache/ below the data directory; the log of the node says more.'

- name: deucalion-repair
  rules:
  - alert: DeucalionCatchUpStuck
    expr: deucalion_raft_catchup_active > 0 and increase(deucalion_raft_catchup_fetched_bytes_total[10m]) == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} wants to catch up and receives nothing.'
      description: 'It is too far behind for the log and fetches a snapshot from the leader. Look for a firewall between the cluster ports, for a leader that changes, and for a full disk on the node.'
  - alert: DeucalionCatchUpFailing
    expr: increase(deucalion_raft_catchup_failures_total[30m]) > 5
    labels:
      severity: warning
    annotations:
      summary: 'Catching up of {{ $labels.instance }} fails again and again.'
      description: 'The log of the node says why. What was fetched is kept, so a cure lets it go on where it stopped.'
  - alert: DeucalionRecovering
    expr: deucalion_cluster_recovering == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} has been recovering for an hour.'
      description: 'It has lost its log or its vote, or was started empty, and does not count for the quorum until it has all back from the others. See whether bytes are fetched (deucalion_raft_catchup_fetched_bytes_total); if not, see DeucalionCatchUpStuck.'

- name: deucalion-configuration
  rules:
  - alert: DeucalionConfigurationDiffers
    expr: count by (job) (count by (job, hash) (deucalion_config_hash_info)) > 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} have {{ $value }} different configurations.'
      description: 'Rules change with the leader. config_hash and external_labels in /api/v1/cluster tell which node has which. Give all nodes the same configuration, rule and scrape files and the same environment variables in external_labels, and reload them.'
  - alert: DeucalionSettingDiffers
    expr: deucalion_cluster_setting_differs == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} is configured with another {{ $labels.setting }} than its cluster uses.'
      description: 'Cluster-wide settings follow a majority of the voters, so this value has no effect now, but it takes effect once a majority has it. settings_differences in /api/v1/cluster and the log of the node show both values. Configure all nodes alike, then reload or restart them.'
  - alert: DeucalionConfigurationReloadFailed
    expr: prometheus_config_last_reload_successful == 0 and on (job, instance) deucalion_raft_voters
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} goes on with an old configuration: the last reload failed.'
      description: 'The log of the node names what is wrong with the new one. Mend the file and send SIGHUP (or POST /-/reload with --web.enable-lifecycle); the old configuration stays in force meanwhile.'
  - alert: DeucalionImportWaiting
    expr: deucalion_raft_import_waiting == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} applies nothing: it lacks the blocks of an import.'
      description: 'It fetches them from the other nodes as soon as one of them that has them is in reach. Start the nodes that are down; the log names the import.'

- name: deucalion-remote-write
  rules:
  - alert: DeucalionRemoteWriteLosing
    expr: increase(deucalion_remote_storage_skipped_entries_total[15m]) > 0 or increase(deucalion_remote_storage_lost_samples_total[15m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'The remote store {{ $labels.remote_name }} of cluster {{ $labels.job }} misses samples for good.'
      description: 'It was behind for longer than the log is kept for it (--raft.unshipped-log-size). See why it is slow or refuses (prometheus_remote_storage_* and the log of the leader).'
