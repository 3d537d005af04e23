# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# All alerts of deucalion-alerts.yml and deucalion-optional-alerts.yml. Load either this file or
# those, because each alert would otherwise be evaluated twice. The optional alerts are meant for a
# Prometheus outside the cluster. See docs/how-to/monitoring.md.
# The rest of this file is generated.
groups:
- name: deucalion-cluster
  rules:
  # The other alerts depend on the nodes' series, so they resolve when all nodes are down. This alert
  # fires for a day after a cluster is decommissioned.
  - alert: DeucalionAllNodesDown
    expr: group by (job) (last_over_time(deucalion_raft_voters[1d])) unless on (job) group by (job) (deucalion_raft_voters)
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: 'No node of cluster {{ $labels.job }} can be scraped.'
      description: 'All nodes are down, or this Prometheus cannot reach any of them. Start the nodes with their data directories; a quorum of the voters is enough. Acknowledged writes are safe on their disks.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionallnodesdown
  # A node that is cut off cannot tell that it is not the last survivor, so it fires this alert about
  # itself. The majority's DeucalionNodeDown for the same instance inhibits the alert, and must
  # therefore begin earlier and end later.
  - alert: DeucalionNoQuorum
    expr: |
      group by (job, instance) (deucalion_raft_voters)
      unless on (job) (deucalion_raft_voters unless prometheus_ready == 0 unless deucalion_cluster_progress_age_seconds > 20)
    for: 3m
    keep_firing_for: 2m # if the last node fails too, keep firing until DeucalionAllNodesDown does
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} is running, but cluster {{ $labels.job }} has no working quorum.'
      description: 'Start the nodes that are down, or repair the network or the disks. "deucalion peers" lists the missing nodes, and /-/ready on each node names the cause. Writes and default reads fail, and rules on received series are paused. Force a recovery only if the quorum is permanently lost.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnoquorum
  # A missing voter is named by its failed scrape, or by its earlier series if service discovery has
  # dropped it. If it has neither, the alert has no instance.
  - alert: DeucalionNodeDown
    expr: |
      group by (job, instance) (
        (
          (up == 0 or on (job) (last_over_time(deucalion_raft_voters[1d]) unless on (job, instance) deucalion_raft_voters) or on (job) group by (job) (deucalion_raft_voters))
          and on (job) count by (job) (deucalion_raft_voters) < max by (job) (deucalion_raft_voters)
        )
        or deucalion_cluster_progress_age_seconds > 20
      )
      and on (job) (deucalion_raft_voters unless prometheus_ready == 0 unless deucalion_cluster_progress_age_seconds > 20)
    for: 2m
    keep_firing_for: 5m # see DeucalionNoQuorum
    labels:
      severity: warning
    annotations:
      summary: '{{ with $labels.instance }}Node {{ . }}{{ else }}A node{{ end }} of cluster {{ $labels.job }} is down or cut off.'
      description: 'The cluster keeps working while it has a quorum, but another failure may stop it. Start the node or, if it is permanently lost, remove it from the cluster and add a new one.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodedown
  # A node that has just crashed has no current series, so look back with last_over_time.
  - alert: DeucalionRestarting
    expr: changes(process_start_time_seconds[30m]) > 3 and on (job, instance) last_over_time(deucalion_raft_voters[30m])
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes.'
      description: 'Read the end of the log, which gives the reason for each exit, such as a log entry from a newer version (upgrade the node), failing disk writes (replace the disk) or corruption that self-repair cannot fix. If the process was killed, usually by the OOM killer (add memory), the next start logs the operations in flight and the memory usage, and reports them as last_end in /api/v1/cluster.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrestarting
  - alert: DeucalionNodeNotReady
    expr: (prometheus_ready == 0 or deucalion_cluster_recovering == 1) and on (job, instance) deucalion_raft_voters
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} is running but not ready.'
      description: 'Request /-/ready from the node, or read its log, to get the reason. The node does not serve queries, or cannot vote yet.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodenotready
  # DeucalionDiskLow covers the excluded reason.
  - alert: DeucalionNodeDegraded
    expr: deucalion_node_degraded{reason!="disk_space"} == 1
    for: 5m
    keep_firing_for: 2m # outlast the alerts that it inhibits
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} is degraded: {{ $labels.reason }}.'
      description: 'The node is running, but cannot do part of its work. Other nodes take over that work if they can, so the cluster has less redundancy. /api/v1/cluster on this node and its log have the details.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodedegraded
  - alert: DeucalionLeaderFlapping
    # A rolling restart can change the leader once per voter, and increase() extrapolates.
    expr: max by (job) (increase(deucalion_cluster_leader_changes_total[15m])) > 4 unless max by (job) (increase(deucalion_cluster_leader_changes_total[15m])) <= max by (job) (deucalion_raft_voters) + 1
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} changed its leader {{ $value | humanize }} times in 15 minutes.'
      description: 'Each election pauses writes, and deucalion_cluster_elections_started_total shows its reason. Common causes are a leader that is starved of CPU or disk I/O (check the log write latency), packet loss between the nodes, and a node in a crash loop.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionleaderflapping
  - alert: DeucalionNodeIDConflict
    expr: increase(deucalion_gossip_node_id_conflicts_total[15m]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} sees two live nodes with the same node ID.'
      description: 'Stop the newer node immediately, because two nodes that share one vote can lose acknowledged writes. If a quorum of the others is intact, move its data directory aside and give it a unique ID. A data directory was copied, or two nodes have the same --node.id.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodeidconflict
  # All tasks fail while nothing commits, which other alerts report.
  - alert: DeucalionDutyFailing
    expr: increase(deucalion_cluster_duty_failures_total[30m]) > 5 unless on (job, instance) max_over_time(deucalion_cluster_progress_age_seconds[30m]) > 20
    labels:
      severity: warning
    annotations:
      summary: 'The periodic task {{ $labels.duty }} keeps failing on leader {{ $labels.instance }}.'
      description: 'Search the log of the leader for "Leader task failed", and fix the error. If only this node has the problem, run "deucalion transfer-leader". The effect depends on the task.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondutyfailing
  # The gauge does not see the scrapes of island mode.
  - alert: DeucalionTargetsNotScraped
    expr: max by (job) (deucalion_scrape_unscraped_targets unless deucalion_island == 1) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'No node of cluster {{ $labels.job }} scrapes {{ $value }} of the discovered targets.'
      description: 'Check the logs of the nodes for a scrape pool that fails to start, for example because of a missing ca_file. These targets have no samples, not even up, so alerts on them cannot fire.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliontargetsnotscraped
  # A leader that cannot be scraped may well evaluate the rules.
  - alert: DeucalionRulesNotEvaluated
    expr: |
      sum by (job) (deucalion_rules_evaluating) == 0
      unless on (job) (deucalion_raft_has_leader == 1 unless on (job) deucalion_raft_is_leader == 1)
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: 'No node of cluster {{ $labels.job }} is evaluating rules.'
      description: 'If there is no leader, see DeucalionNoQuorum. Otherwise fix the error in the log of the leader, or run "deucalion transfer-leader". The cluster sends no alerts and records no series.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrulesnotevaluated
  # Sum over the nodes to keep the alert pending across a failover.
  - alert: DeucalionRulesFailing
    expr: |
      sum by (job, rule_group) (
        increase(prometheus_rule_evaluation_failures_total[5m]) and on (job, instance) deucalion_raft_voters
        unless on (job, instance) max_over_time(deucalion_island[10m]) == 1
      ) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Rules of the group {{ $labels.rule_group }} are failing in cluster {{ $labels.job }}.'
      description: 'A failing rule sends no alerts and records no series. The Rules page and the log of the leader show the rule and its error.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrulesfailing
  - alert: DeucalionNotificationsNotDelivered
    expr: sum by (job) (rate(prometheus_notifications_dropped_total[5m]) and on (job, instance) deucalion_raft_voters) > 0 unless sum by (job) (rate(prometheus_notifications_sent_total[5m]) and on (job, instance) deucalion_raft_voters) > 0
    for: 6m
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot deliver alerts to any Alertmanager.'
      description: 'Alerts are firing, but nobody is notified, because every node fails to send them. The log of the leader has the error. Check the Alertmanagers, the network and the alerting section of the configuration.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnotificationsnotdelivered
  - alert: DeucalionNoAlertmanager
    expr: max by (job) (deucalion_notifications_no_alertmanager) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} has alerting rules, but no Alertmanager.'
      description: 'Add an Alertmanager to the alerting section of the configuration, or check the service discovery and the relabeling in that section. No node has discovered one, so nobody is notified when an alert fires.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnoalertmanager

- name: deucalion-integrity
  rules:
  # DeucalionNoQuorum pages if a majority is affected.
  - alert: DeucalionStateMachineFailed
    expr: deucalion_fsm_failed == 1
    labels:
      severity: warning
    annotations:
      summary: 'The state machine of {{ $labels.instance }} has stopped.'
      description: 'If a quorum of the others is intact, run "deucalion rebuild" for this node. A log entry violated an invariant; the log of the node identifies it. The node has left Raft and no longer serves requests.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionstatemachinefailed
  - alert: DeucalionDigestMismatch
    expr: max by (job) (deucalion_cluster_digest_mismatch) > 0
    labels:
      severity: critical
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} hold different data at the same log index, or a node cannot read its data.'
      description: 'Run "deucalion digest" or read /api/v1/cluster to identify the node, and remove it from the load balancer. Rebuild it only if a quorum of the others agrees, and it does not have more samples than they do. Otherwise leave all directories in place, and report the problem. The cause is faulty hardware or a bug.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondigestmismatch
  - alert: DeucalionBlockDamaged
    expr: deucalion_storage_damaged == 1
    labels:
      severity: warning
    annotations:
      summary: 'A block on the disk of {{ $labels.instance }} is corrupt.'
      description: 'Fix any other unhealthy node first. Once all others are healthy, this node exits so that its supervisor restarts it, and repairs the block from its peers. Until then, its reads of the block fail instead of returning wrong results. Its log names the file. Check the disk, because it has altered or lost data. On a single node, "deucalion recover" salvages the other samples, and a backup restores the lost ones.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionblockdamaged
  - alert: DeucalionBlocksUnreadable
    expr: increase(deucalion_storage_scrub_failures_total[3h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot read all of its blocks.'
      description: 'The periodic verification of the blocks (the scrub) could not read some files, or could not record its position. The log of the node gives the file, the error and the remedy. Nothing is moved or deleted.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionblocksunreadable
  # The hold is longer than the range, because an election can fail one attempt.
  - alert: DeucalionIslandMergeFailing
    expr: increase(deucalion_island_failures_total[5m]) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot store or merge the samples of island mode.'
      description: 'The samples of an outage are not replicated, and queries of that time may be incomplete. The log of the node has the error. Do not wipe or remove a former island, because it may have the only copy.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionislandmergefailing

- name: deucalion-writes
  rules:
  # Other alerts cover a missing leader, a full disk and a node that is not ready.
  - alert: DeucalionProposalsFailing
    expr: |
      (
        sum by (job, instance) (rate(deucalion_cluster_proposals_total{result!~"ok|no_leader|disk_full"}[5m])) / sum by (job, instance) (rate(deucalion_cluster_proposals_total[5m])) > 0.01
        or sum by (job, instance) (rate(deucalion_storage_freeze_stall_seconds_total[5m])) > 0.1
      )
      unless on (job, instance) avg_over_time(prometheus_ready[15m]) < 0.5
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Writes on {{ $labels.instance }} are failing or stalling.'
      description: 'Writers get status 503 and retry, so nothing is lost until their queues overflow. Usually samples arrive faster than the cluster commits or flushes them. Check the log of the node, the latency of the disks and the CPU usage of the leader.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionproposalsfailing
  - alert: DeucalionSamplesRefused
    expr: sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) / (sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) + sum by (job) (rate(deucalion_remote_write_samples_total[10m]))) > 0.01
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is rejecting {{ $value | humanizePercentage }} of the incoming samples.'
      description: 'Act on the reason label of deucalion_remote_write_refused_samples_total. The rejected samples of remote write or OTLP are lost, because senders do not retry them. Search the logs of all nodes for Rejected pushed samples, which names the sender and a series.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionsamplesrefused

- name: deucalion-memory
  rules:
  - alert: DeucalionSeriesNearLimit
    expr: max by (job) (deucalion_fsm_series / deucalion_series_limit > 0.8 or deucalion_series_label_bytes / deucalion_series_label_bytes_limit > 0.8)
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is at {{ $value | humanizePercentage }} of its series limit.'
      description: 'Remove the label that has grown at its source and delete its series, which frees capacity immediately. The TSDB status page and "series" in /api/v1/cluster show the largest metrics and labels, and the node that sets the limit. Alternatively, add memory to that node or raise --storage.max-series. At the limit, the job that has grown loses its new series.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionseriesnearlimit
  # An island also counts the series that do not fit into its local store.
  - alert: DeucalionNewSeriesRefused
    expr: |
      sum by (job) (
        increase(deucalion_remote_write_refused_samples_total{reason="too_many_series"}[5m]) > 0
        or (increase(deucalion_appender_refused_samples_total{reason="too_many_series"}[5m]) > 0 unless on (job, instance) max_over_time(deucalion_island[10m]) == 1)
      )
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} is rejecting new series.'
      description: 'Find the job or target that has grown in the log or in series_offenders of /api/v1/cluster, and continue as for DeucalionSeriesNearLimit. The cluster has reached the series limit of its smallest node. The offender loses its new series, and its scrapes fail. If deucalion_series_memory_short is 1, all jobs are affected.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnewseriesrefused
  # An island copies only scraped series, so the second line skips clusters that hardly scrape.
  - alert: DeucalionWorkHeldBack
    expr: sum by (job, kind) (increase(deucalion_work_held_back_total[10m])) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} has quarantined a {{ $labels.kind }} that was running when nodes crashed.'
      description: 'Identify it with "deucalion quarantine ls" or the Cluster page, and remove the target, rule, query or sender. Otherwise one node retries it after ten minutes or more, and may crash again. Everything else continues. Report the cause with the logs of the nodes. If the crashes had another cause, run "deucalion quarantine lift".'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionworkheldback

- name: deucalion-storage
  rules:
  # One disk pages too, because all nodes store the same samples. A forecast needs three hours of
  # history, and the last hour must confirm it.
  - alert: DeucalionDiskLow
    expr: |
      deucalion_storage_disk_low > 0
      or (
        predict_linear(deucalion_storage_free_bytes[6h], 4 * 3600) < 0 and predict_linear(deucalion_storage_free_bytes[1h], 4 * 3600) < 0
        and last_over_time(deucalion_storage_free_bytes[3h] offset 3h) and deucalion_storage_free_bytes > 0
      )
    keep_firing_for: 15m # outlast the alerts that it inhibits
    labels:
      severity: critical
    annotations:
      summary: 'The disk of {{ $labels.instance }} is nearly full, or will be within four hours.'
      description: 'Below --storage.min-free, this node leaves the work to the others if a quorum of them has space. Otherwise new samples are rejected, while queries keep working and alerting continues in island mode. Writes resume automatically. deucalion_disk_usage_bytes shows what occupies the disk, and the runbook says how to free each kind. Enlarge the disk, delete unneeded user snapshots and old Prometheus files, or shorten the retention and call clean_tombstones. Never delete files from raft/, snapshots-raft/ or live/ unless the runbook names them.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondisklow
  # Four days cover a long weekend. Writes stop at --storage.min-free, by default 1 GiB at most.
  - alert: DeucalionDiskFullSoon
    expr: |
      predict_linear(deucalion_storage_free_bytes[1d], 4 * 86400) < clamp_max(deucalion_storage_free_bytes / 2, 2 ^ 30)
      and last_over_time(deucalion_storage_free_bytes[1d] offset 6h)
    for: 1h
    keep_firing_for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'The disk of {{ $labels.instance }} will be full within four days.'
      description: 'All nodes store the same samples, so the other disks may follow. deucalion_disk_usage_bytes shows what is growing. Enlarge the disk, set a size-based retention, or shorten the retention, which frees space after the undo window or a call of clean_tombstones. No retention frees user snapshots, old Prometheus files or before-recovery-* directories; delete those that you no longer need.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondiskfullsoon
  - alert: DeucalionRetentionHidesSamples
    # The count is NaN while it is unknown, which must alert too.
    expr: max by (job) (deucalion_retention_hidden_removal_timestamp_seconds) and max by (job) (deucalion_retention_hidden_samples) != 0
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: 'A change of the retention hides samples in cluster {{ $labels.job }}. They are removed from {{ $value | humanizeTimestamp }}.'
      description: '"deucalion retention show" lists the change and the samples. If the change is a mistake, revert it on all nodes before that time, and the samples return.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionretentionhidessamples
  - alert: DeucalionFlushFailing
    expr: increase(deucalion_storage_flush_failures_total[15m]) > 0 or increase(deucalion_storage_merge_failures_total[15m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot write blocks.'
      description: 'The usual cause is a full disk; the log of the node has the error. The node keeps retrying, its memory usage grows, and writes stall once too many memtables are frozen. On a disk I/O error the process exits instead; see DeucalionRestarting.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionflushfailing
  - alert: DeucalionSnapshotFailing
    expr: sum by (job, instance) (increase(deucalion_raft_snapshots_total{result="error"}[15m])) > 0 or sum by (job, instance) (increase(deucalion_fsm_snapshot_failures_total[15m])) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Raft snapshots are failing on {{ $labels.instance }}.'
      description: 'Fix the error in the log of the node. The usual causes are a full disk, a file system without hard links, and snapshots-raft/ being on a different file system than live/. The Raft log cannot be truncated, and grows until the disk is full.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionsnapshotfailing

- name: deucalion-history
  rules:
  # Every node exports the stall, also while the leader has no bucket and attempts no upload. Samples
  # that are still inside the out-of-order window are not due, so a long window is not a stall.
  - alert: DeucalionHistoryNotShipped
    expr: (deucalion_retention_upload_stall_seconds > 15 * 60 or increase(deucalion_ship_failures_total[1h]) > 10) unless deucalion_raft_is_leader == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Uploads from {{ $labels.instance }} to object storage are stalled or failing.'
      description: 'Fix the cause that the TSDB status page and the log of the leader give, such as no access to the bucket, a leader without --objstore.config-file, missing external_labels or a missing block. Retention keeps samples until they are uploaded, so the disks fill up; DeucalionHistoryDropPending fires before a shortage of space drops them.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorynotshipped
  # A shortage of disk space waits for one hour of stalled uploads.
  - alert: DeucalionHistoryDropPending
    expr: |
      max by (job) (deucalion_retention_size_waiting_for_upload) == 1
      or max by (job) (
        deucalion_retention_upload_stall_seconds > 30 * 60
        and on (job, instance) (
          deucalion_storage_disk_low > 0
          or predict_linear(deucalion_storage_free_bytes[1d], 86400) < clamp_max(deucalion_storage_free_bytes / 2, 2 ^ 30)
          and last_over_time(deucalion_storage_free_bytes[1d] offset 6h)
        )
      )
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} may soon drop samples that are not in object storage.'
      description: 'Restore the uploads (see DeucalionHistoryNotShipped), enlarge the disks, or raise the retention on a majority of the nodes. Either uploads have stalled while a disk is low or will be within a day, or the retention size is exceeded by samples that are not uploaded. The nodes drop the oldest samples after one hour of stalled uploads, or at once if the retention size is exceeded while a majority is low on disk space. The retention size must also hold the out-of-order window.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorydroppending
  - alert: DeucalionHistoryLost
    expr: increase(deucalion_ship_lost_seconds_total[6h]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} dropped about {{ $value | humanizeDuration }} of samples that were never uploaded to object storage.'
      description: 'The log of {{ $labels.instance }} gives the time range and the limit that forced the drop. Only a backup can restore the samples. The loss continues until uploads work again, the disks have space or the retention is raised.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorylost
  # All nodes report this gauge. Use the leader's value to alert once per cluster.
  - alert: DeucalionHistoryBlocksMissing
    expr: deucalion_ship_missing_blocks > 0 and on (job, instance) deucalion_raft_is_leader == 1
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: '{{ $value }} blocks of cluster {{ $labels.job }} in object storage are incomplete, corrupt or excluded from queries.'
      description: 'If something else is deleting objects, such as a lifecycle rule or Thanos Compact, stop it first. Then restore the objects from a version or a copy of the bucket. `deucalion bucket ls` lists the blocks. Queries of their time ranges fail or carry a warning.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryblocksmissing
  - alert: DeucalionHistoryForeignChanges
    expr: increase(deucalion_ship_foreign_changes_total[1h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Another program is modifying the blocks of cluster {{ $labels.job }} in object storage.'
      description: 'Stop the program, which is usually Thanos Compact, or exclude the external labels of this cluster with its --selector.relabel-config. The leader has removed the deletion marks, and its log lists the blocks.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryforeignchanges

- name: deucalion-backups
  rules:
  - alert: DeucalionBackupOverdue
    # The second condition gives a new schedule the time for its first backup.
    expr: |
      time() - max by (job) (deucalion_backup_last_success_timestamp_seconds) > 1.5 * max by (job) (deucalion_backup_interval_seconds > 0)
      and time() - min by (job) (deucalion_backup_scheduled_since_timestamp_seconds > 0) > 1.5 * max by (job) (deucalion_backup_interval_seconds)
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} has no recent backup.'
      description: 'Read the log of deucalion-backup.service on the nodes, or that of the CronJob. No backup has been verified for one and a half times --backup.interval. If the backups were stopped on purpose, remove the flag from all nodes.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionbackupoverdue
  - alert: DeucalionBackupPruningFailed
    expr: max by (job) (deucalion_backup_pruning_failed) == 1 and max by (job) (deucalion_backup_interval_seconds) > 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot remove its old backups.'
      description: 'Correct the error in the log of deucalion-backup.service on the nodes, or in that of the CronJob. The destination grows with every backup.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionbackuppruningfailed

- name: deucalion-configuration
  rules:
  - alert: DeucalionConfigurationDiffers
    expr: |
      count by (job) (count by (job, hash) (deucalion_config_hash_info)) > 1
      or count by (job) (count by (job, hash) (deucalion_web_roles_hash_info)) > 1
      or max by (job, instance) (deucalion_cluster_setting_differs) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} have different configurations, roles or cluster-wide settings.'
      description: 'Give all nodes the same files and flags, and the same environment variables in external_labels, then reload or restart them. "deucalion peers" and the Cluster page show the differences. Results and permissions can depend on which node does the work.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionconfigurationdiffers
  # This alert fires before DeucalionConfigurationDiffers, which it inhibits. The third line finds
  # generations with the same number, which come from two copies of the cluster directory.
  - alert: DeucalionFilesDiffer
    expr: |
      max by (job, instance) (deucalion_files_generation) < on (job) group_left () max by (job) (deucalion_files_generation)
      or max by (job, instance) (deucalion_files_edited) > 0
      or count by (job) (count by (job, generation) (deucalion_files_generation == on (job) group_left () max by (job) (deucalion_files_generation))) > 1
      or max by (job) (deucalion_restart_pending) == 1
    for: 10m
    keep_firing_for: 2m
    labels:
      severity: warning
    annotations:
      summary: '{{ with $labels.instance }}Node {{ . }}{{ else }}Cluster {{ $labels.job }}{{ end }} does not run with the current users, keys or flags.'
      description: 'Run "deucalion apply .", and "deucalion restart" if it says so. A node has missed a change, has edited files, or has yet to be restarted. "deucalion peers" names the cause. A password that was revoked may still work there.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionfilesdiffer
  # This alert fires before DeucalionNodeDegraded, which it inhibits.
  - alert: DeucalionConfigurationReloadFailed
    expr: (prometheus_config_last_reload_successful == 0 or deucalion_web_roles_last_reload_successful == 0) and on (job, instance) deucalion_raft_voters
    for: 3m
    keep_firing_for: 3m
    labels:
      severity: warning
    annotations:
      summary: 'The last reload of the configuration or the roles failed on {{ $labels.instance }}.'
      description: 'Fix the file that the log of the node names, then send SIGHUP, or POST /-/reload if --web.enable-lifecycle is set. The previous configuration stays in effect.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionconfigurationreloadfailed
  # A certificate that lives for less than 120 days is probably renewed by a program, which does so
  # before the last quarter of its lifetime.
  - alert: DeucalionCertificateExpiresSoon
    expr: deucalion_tls_certificate_expiry_timestamp_seconds - time() < clamp_max(deucalion_tls_certificate_lifetime_seconds / 4, 30 * 86400)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'The {{ $labels.certificate }} certificate of the {{ $labels.port }} port of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
      description: 'Run "deucalion apply ." in the cluster directory, or renew the certificate with your own CA. The node needs no restart. Once the certificate has expired, clients or other nodes cannot connect.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncertificateexpiressoon
  - alert: DeucalionMigrationIncomplete
    expr: sum by (job, instance) (deucalion_adopt_incomplete_blocks) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'The cluster lacks samples of {{ $value }} Prometheus blocks in the data directory of {{ $labels.instance }}.'
      description: 'Queries of that time are incomplete, and carry a warning. Keep the old files. The migration is still running, a block has failed, or the retention is shorter than that of Prometheus. The log of the node has the cause and the remedy.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionmigrationincomplete

- name: deucalion-remote-write
  rules:
  # A crashed leader's series ends before that of its successor begins.
  - alert: DeucalionRemoteWriteBehind
    expr: max by (job, remote_name) (last_over_time(deucalion_remote_storage_delay_seconds[2m])) > 300
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'The remote-write endpoint {{ $labels.remote_name }} of cluster {{ $labels.job }} is {{ $value | humanizeDuration }} behind.'
      description: 'The endpoint is down or too slow. The Raft log keeps two hours of samples for it, unless the disk space or --raft.unshipped-log-size allows less. Check the log of the leader, and max_shards.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritebehind
  # A new leader can lose samples before its counters are first scraped, which increase() misses.
  # The samples of an island merge count as dropped too, unless their endpoint is no longer known.
  - alert: DeucalionRemoteWriteLosing
    expr: |
      group by (job, remote_name) (
        (deucalion_remote_storage_skipped_entries_total > 0 unless deucalion_remote_storage_skipped_entries_total == last_over_time(deucalion_remote_storage_skipped_entries_total[1d] offset 15m))
        or (deucalion_remote_storage_lost_samples_total > 0 unless deucalion_remote_storage_lost_samples_total == last_over_time(deucalion_remote_storage_lost_samples_total[1d] offset 15m))
        or (deucalion_remote_storage_dropped_samples_total > 0 unless deucalion_remote_storage_dropped_samples_total == last_over_time(deucalion_remote_storage_dropped_samples_total[1d] offset 15m))
      )
      or on (job) label_replace(
        group by (job) (deucalion_island_unsent_samples_total > 0 unless deucalion_island_unsent_samples_total == last_over_time(deucalion_island_unsent_samples_total[1d] offset 15m)),
        "remote_name", "unknown", "", ""
      )
    labels:
      severity: warning
    annotations:
      summary: 'The remote-write endpoint {{ $labels.remote_name }} of cluster {{ $labels.job }} has permanently missed samples.'
      description: 'The endpoint rejected samples, it fell further behind than the Raft log that is retained for it, or the series limit needed the room of ended series. The log of the leader has the cause.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritelosing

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
      description: 'No sample is stored, and writes fail. /-/ready on each node names the cause. Check for hung disks, and for a network between the nodes that drops large packets (MTU).'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnotcommitting
  - alert: DeucalionNoFailureTolerance
    expr: max by (job) (deucalion_raft_failure_tolerance) == 0 and max by (job) (deucalion_raft_voters_heard) < max by (job) (deucalion_raft_voters)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'One more failure will stop all writes to cluster {{ $labels.job }}.'
      description: 'Start the voters that "deucalion peers" lists as missing or, if they are permanently gone, remove each with "deucalion remove-peer --id=ID". The reachable voters are at most a bare quorum. A node that was stopped on purpose counts as a voter until it is removed.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnofailuretolerance
  - alert: DeucalionNodeStale
    expr: deucalion_cluster_staleness_seconds > 30
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} may be {{ $value | humanizeDuration }} behind the leader.'
      description: 'Check that the node can reach the leader. If its commit index is further and further above its applied index, check its CPU and disk instead. The node is not ready, and rejects reads with status 503.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodestale
  - alert: DeucalionClockOff
    expr: abs(deucalion_cluster_clock_offset_seconds) > 10
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}.'
      description: 'Correct the clock and make sure that NTP is running. The node then resumes automatically. Until then, it is not ready, gives up leadership if another node can lead, leaves all but its localhost targets to the other nodes, and returns status 503 for samples whose validity depends on which clock is right. The offset is relative to the clocks of the other nodes.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrulesheld
  - alert: DeucalionRuleTakeoverFailing
    expr: increase(deucalion_rules_takeover_failures_total[30m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} could not restore the rule state of the previous leader.'
      description: 'Pending alerts start over, and firing alerts may resolve and fire again. The log of the node lists the affected rules and the error.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionruletakeoverfailing
  - alert: DeucalionStoredRulesFailing
    expr: deucalion_rules_stored_groups_failed > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot load {{ $value }} stored rule groups.'
      description: 'These groups of the rules API are not evaluated while this node is the leader. The log of the node names them and the reason.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondigestincomplete
  - alert: DeucalionStateHealed
    expr: sum by (job, instance, what) (deucalion_cluster_heals_total) > 0 and on (job, instance) time() - process_start_time_seconds < 24 * 3600
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} found corrupt Raft state ({{ $labels.what }}) at its last start.'
      description: 'The node moved the corrupt files aside, and its log gives their old and new location. It restores them from its peers or, for a snapshot, from the previous snapshot and the log. No data is lost, but the disk has altered or lost a write. The corrupt files are deleted one undo window after the repair.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionstatehealed
  - alert: DeucalionWritesNearLimit
    expr: deucalion_cluster_proposal_inflight_bytes / deucalion_cluster_proposal_inflight_limit_bytes > 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'In-flight writes on {{ $labels.instance }} are at {{ $value | humanizePercentage }} of the limit.'
      description: 'Above the limit, writers get status 503. Writes arrive faster than the cluster commits them. Check the log write latency on a majority of the nodes, the CPU usage of the leader, and the number of frozen memtables.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionwritesnearlimit
  - alert: DeucalionLogWriteSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(deucalion_raft_log_write_duration_seconds_bucket[5m]))) > 0.5
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'The 99th percentile of the Raft log write latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      description: 'The disk is slow to fsync, for example because of another process, a failing device or exhausted burst credits. If this affects the leader or a majority of the nodes, it delays every write.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionlogwriteslow
  - alert: DeucalionNewestSampleOff
    expr: abs(deucalion_fsm_max_time_seconds - time()) > 900 and on (job, instance) sum by (job, instance) (rate(deucalion_fsm_entries_applied_total{kind="append"}[5m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest sample on {{ $labels.instance }} is {{ $value | humanizeDuration }} away from the current time, although samples are arriving.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionreadsrefused
  - alert: DeucalionRetentionSizeExceeded
    expr: deucalion_storage_blocks_bytes / (deucalion_cluster_retention_limit_bytes > 0) > 1.2
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'The blocks of {{ $labels.instance }} take up {{ $value | humanizePercentage }} of its retention size.'
      description: 'Give all nodes the same limit, because old samples are dropped only when a majority exceeds it. If the limits are equal, this node needs more space for the same samples, usually because the old files of a migrated Prometheus prevent compaction, or because compaction is failing (deucalion_storage_merge_failures_total, deucalion_storage_disk_low). If all nodes exceed the limit, the oldest samples are waiting to be uploaded; see DeucalionHistoryDropPending.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionretentionsizeexceeded
  - alert: DeucalionMemtablesWaiting
    expr: deucalion_storage_frozen_memtables > deucalion_storage_frozen_memtables_limit / 2
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: '{{ $value }} memtables of {{ $labels.instance }} are waiting to be flushed.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionwritesstalled
  - alert: DeucalionSnapshotTooOld
    expr: deucalion_raft_snapshot_age_seconds > 4 * 3600 and deucalion_raft_last_log_index - deucalion_raft_snapshot_index > 10000
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The newest snapshot of {{ $labels.instance }} is {{ $value | humanizeDuration }} old, and many entries have been logged since.'
      description: 'Check for failing snapshots (see DeucalionSnapshotFailing) and slow flushes (see DeucalionMemtablesWaiting). The log keeps growing, and a start after a crash replays it slowly.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionsnapshottooold
  - alert: DeucalionRaftLogLarge
    expr: deucalion_raft_log_size_bytes > 4 * 2 ^ 30
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'The Raft log of {{ $labels.instance }} takes up {{ $value | humanize1024 }}B.'
      description: 'Check whether the snapshots of the node succeed. The log is not being truncated, and a restart replays all entries after the newest snapshot.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionraftloglarge
  - alert: DeucalionHistoryUnreadable
    expr: increase(deucalion_history_fetch_failures_total[5m]) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Queries on {{ $labels.instance }} cannot read from object storage.'
      description: 'Queries for old data fail, while queries for local data still work. The error and the log of the node give the cause. Queries recover automatically once it is fixed.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryunreadable
  - alert: DeucalionHistoryAwaitsAdoption
    expr: deucalion_ship_blocks_awaiting_adoption > 0 and on (job, instance) deucalion_raft_is_leader == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot apply deletes or retention to {{ $value }} blocks until they are adopted.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncatchupstuck
  - alert: DeucalionCatchUpFailing
    expr: increase(deucalion_raft_catchup_failures_total[30m]) > 5
    labels:
      severity: warning
    annotations:
      summary: 'The snapshot catch-up of {{ $labels.instance }} keeps failing.'
      description: 'Fix the error in the log of the node. The data fetched so far is kept, so the catch-up resumes where it stopped.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncatchupfailing
  - alert: DeucalionRecovering
    expr: deucalion_cluster_recovering == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} has been recovering for an hour.'
      description: 'The node lost its log or its vote, or was started with an empty directory, and cannot vote until it has caught up. Check whether deucalion_raft_catchup_fetched_bytes_total is increasing. If not, see DeucalionCatchUpStuck.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrecovering
  - alert: DeucalionSettingDiffers
    expr: deucalion_cluster_setting_differs == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'The {{ $labels.setting }} setting of {{ $labels.instance }} differs from the value that its cluster uses.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrolesreloadfailed
  - alert: DeucalionImportWaiting
    expr: deucalion_raft_import_waiting == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} cannot apply the log because it lacks the blocks of an import.'
      description: 'Start the nodes that are down. This node fetches the blocks as soon as it can reach a peer that has them. Its log identifies the import.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionimportwaiting
  - alert: DeucalionRemoteWriteFailing
    expr: max by (job, remote_name) (deucalion_remote_storage_failing) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot send to the remote-write endpoint {{ $labels.remote_name }}.'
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
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritedropping
