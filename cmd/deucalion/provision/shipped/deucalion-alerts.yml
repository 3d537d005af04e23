# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Alerting rules for a Deucalion cluster. The cluster itself can evaluate them, and so can a
# Prometheus (2.42 or newer) outside it. Either must scrape all nodes of a cluster under one job.
# With inhibit-rules.yml in Alertmanager, one fault sends one notification. Alerts with severity
# "critical" should page someone, and those with severity "warning" can wait for working hours.
# See docs/how-to/monitoring.md.
#
# docs/how-to/runbooks.md is generated from the annotations, and from the comments that begin with
# "#>". These are Markdown that only the page has. Those before a description replace it there, and
# those after it add to it. An entry should begin with the action.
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
      #> Request `/-/healthy` from each node. If the nodes answer, check the network and the TLS
      #> settings of the server that monitors them. Otherwise read their logs, and start them with
      #> their data directories. A quorum of the voters is enough, and acknowledged writes are safe
      #> on their disks.
      description: 'All nodes are down, or this Prometheus cannot reach any of them. Start the nodes with their data directories; a quorum of the voters is enough. Acknowledged writes are safe on their disks.'
      #> The other alerts about the cluster resolve, because they have no data. If data directories
      #> are lost, see [disaster recovery](recovery.md).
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
      #> **Do not wipe a node**, because an empty node cannot vote. If nodes are down, follow
      #> [Recover from quorum loss](recovery.md#two-of-three-nodes-are-down). If they are running:
      #>
      #> - Without a leader, check that the nodes reach each other on port 9190, and have the same
      #> cluster key.
      #> - With a leader, look for [a hung disk or a wrong MTU](#deucalionnotcommitting).
      #> - If the other nodes are ready, only the named one is cut off, so check the [inhibition
      #> rules](monitoring.md#one-notification-per-fault).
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
      #> Run `deucalion peers`. If it shows the node as healthy, only the scrape is failing, so
      #> check port 9090. Otherwise read the node's log, check its network and port 9190, and start
      #> or [replace it](nodes.md#replace-a-node).
      description: 'The cluster keeps working while it has a quorum, but another failure may stop it. Start the node or, if it is permanently lost, remove it from the cluster and add a new one.'
      #> The cluster keeps working while it has a quorum, but another failure may stop it. The alert
      #> ends five minutes after the node's return.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodedown
  # A node that has just crashed has no current series, so look back with last_over_time.
  - alert: DeucalionRestarting
    expr: changes(process_start_time_seconds[30m]) > 3 and on (job, instance) last_over_time(deucalion_raft_voters[30m])
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes.'
      description: 'Read the end of the log, which gives the reason for each exit, such as a log entry from a newer version (upgrade the node), failing disk writes (replace the disk) or corruption that self-repair cannot fix. If the process was killed, usually by the OOM killer (add memory), the next start logs the operations in flight and the memory usage, and reports them as last_end in /api/v1/cluster.'
      #> See [crashes](troubleshooting.md#crashes-and-quarantine).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrestarting
  - alert: DeucalionNodeNotReady
    expr: (prometheus_ready == 0 or deucalion_cluster_recovering == 1) and on (job, instance) deucalion_raft_voters
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} is running but not ready.'
      description: 'Request /-/ready from the node, or read its log, to get the reason. The node does not serve queries, or cannot vote yet.'
      #> If `deucalion_raft_catchup_missing_bytes` is decreasing, the node is catching up, so wait.
      #> Otherwise follow the steps for the reason: a [full disk](full-disk.md), a [wrong
      #> clock](#deucalionclockoff), a [failed state machine](#deucalionstatemachinefailed), a
      #> [stuck catch-up](#deucalioncatchupstuck), a [waiting import](#deucalionimportwaiting), [no
      #> confirmation from a leader](#deucalionnodestale), or [lost Raft
      #> state](#deucalionrecovering).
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
      #> Look up the `reason` under [degraded nodes](troubleshooting.md#degraded-nodes). The node's
      #> log and its `/api/v1/cluster` have the details.
      description: 'The node is running, but cannot do part of its work. Other nodes take over that work if they can, so the cluster has less redundancy. /api/v1/cluster on this node and its log have the details.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodedegraded
  - alert: DeucalionLeaderFlapping
    # A rolling restart can change the leader once per voter, and increase() extrapolates.
    expr: max by (job) (increase(deucalion_cluster_leader_changes_total[15m])) > 4 unless max by (job) (increase(deucalion_cluster_leader_changes_total[15m])) <= max by (job) (deucalion_raft_voters) + 1
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} changed its leader {{ $value | humanize }} times in 15 minutes.'
      #> `deucalion_cluster_elections_started_total` shows the reasons. Look for a leader that is
      #> starved of CPU or [disk I/O](#deucalionlogwriteslow), packet loss, or a crash loop. If one
      #> node is at fault, run `deucalion transfer-leader`. Then fix the cause, or raise
      #> `--cluster.election-timeout`. Each election pauses writes, rules and remote write.
      description: 'Each election pauses writes, and deucalion_cluster_elections_started_total shows its reason. Common causes are a leader that is starved of CPU or disk I/O (check the log write latency), packet loss between the nodes, and a node in a crash loop.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionleaderflapping
  - alert: DeucalionNodeIDConflict
    expr: increase(deucalion_gossip_node_id_conflicts_total[15m]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Node {{ $labels.instance }} sees two live nodes with the same node ID.'
      description: 'Stop the newer node immediately, because two nodes that share one vote can lose acknowledged writes. If a quorum of the others is intact, move its data directory aside and give it a unique ID. A data directory was copied, or two nodes have the same --node.id.'
      #> To make a copy a separate cluster, see [Clone a cluster](nodes.md#clone-a-cluster).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnodeidconflict
  # All tasks fail while nothing commits, which other alerts report.
  - alert: DeucalionDutyFailing
    expr: increase(deucalion_cluster_duty_failures_total[30m]) > 5 unless on (job, instance) max_over_time(deucalion_cluster_progress_age_seconds[30m]) > 20
    labels:
      severity: warning
    annotations:
      summary: 'The periodic task {{ $labels.duty }} keeps failing on leader {{ $labels.instance }}.'
      description: 'Search the log of the leader for "Leader task failed", and fix the error. If only this node has the problem, run "deucalion transfer-leader". The effect depends on the task.'
      #> | `duty` | While it fails |
      #> |---|---|
      #> | `retention` | Old data is not dropped, so the disks fill up. |
      #> | `settings`, `configuration`, `inheritance` | Changed settings, jobs and rules do not take effect. |
      #> | `membership`, `dismissal` | Nodes are not added, promoted or removed. |
      #> | `machines` | Hosts behind one NAT address count as one. |
      #> | `digest` | Consistency checks do not run. |
      #> | `capacity`, `forget_series` | Stale limits or idle series may block new series. |
      #> | `clock` | Series stay blocked after clocks were set back. |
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
      #> It is enough to fix the error on one node, and no reload is needed. Also check for [failing
      #> writes](#deucalionproposalsfailing). If the targets share their URL with others of their
      #> job, fix the service discovery of any node that lacks them.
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
      #> Without a leader, also check whether `--cluster.island-after=0` has disabled island mode.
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
      #> Correct the error that the *Rules* page shows. If the rule exceeds a limit, select fewer
      #> series, or raise the limit. A failing rule sends no alerts and records no series.
      description: 'A failing rule sends no alerts and records no series. The Rules page and the log of the leader show the rule and its error.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionrulesfailing
  - alert: DeucalionNotificationsNotDelivered
    expr: sum by (job) (rate(prometheus_notifications_dropped_total[5m]) and on (job, instance) deucalion_raft_voters) > 0 unless sum by (job) (rate(prometheus_notifications_sent_total[5m]) and on (job, instance) deucalion_raft_voters) > 0
    for: 6m
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot deliver alerts to any Alertmanager.'
      #> Fix the error in the log of the leader: check the Alertmanagers, the network, the
      #> credentials and the `alerting` section. One node with access is enough. Until then,
      #> **nobody is notified**, so watch the *Alerts* page of the web UI.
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
      #> The nodes log the errors of service discovery, and `/api/v1/alertmanagers` lists the
      #> Alertmanagers that relabeling has dropped. If the cluster is not meant to notify anyone,
      #> remove this alert.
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
      #> Check whether `deucalion_fsm_failed` is 1 on other nodes too. **If a majority is affected,
      #> wipe nothing.** If the other nodes are healthy, [rebuild this
      #> node](nodes.md#rebuild-a-node). In both cases, [report the
      #> bug](troubleshooting.md#report-a-problem).
      description: 'If a quorum of the others is intact, run "deucalion rebuild" for this node. A log entry violated an invariant; the log of the node identifies it. The node has left Raft and no longer serves requests.'
      #> A log entry violated an invariant, and the node's log identifies it. The node has left
      #> Raft, and no longer serves requests.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionstatemachinefailed
  - alert: DeucalionDigestMismatch
    expr: max by (job) (deucalion_cluster_digest_mismatch) > 0
    labels:
      severity: critical
    annotations:
      summary: 'The nodes of cluster {{ $labels.job }} hold different data at the same log index, or a node cannot read its data.'
      description: 'Run "deucalion digest" or read /api/v1/cluster to identify the node, and remove it from the load balancer. Rebuild it only if a quorum of the others agrees, and it does not have more samples than they do. Otherwise leave all directories in place, and report the problem. The cause is faulty hardware or a bug.'
      #> If `deucalion peers` says that the node [repairs
      #> itself](../background/how-it-works.md#snapshot-catch-up), it needs no rebuild. After a
      #> [rebuild](nodes.md#rebuild-a-node), run `deucalion digest` again to resolve the alert.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondigestmismatch
  - alert: DeucalionBlockDamaged
    expr: deucalion_storage_damaged == 1
    labels:
      severity: warning
    annotations:
      summary: 'A block on the disk of {{ $labels.instance }} is corrupt.'
      description: 'Fix any other unhealthy node first. Once all others are healthy, this node exits so that its supervisor restarts it, and repairs the block from its peers. Until then, its reads of the block fail instead of returning wrong results. Its log names the file. Check the disk, because it has altered or lost data. On a single node, "deucalion recover" salvages the other samples, and a backup restores the lost ones.'
      #> Keep the `*.damaged` files until all nodes are ready and `deucalion digest` finds no
      #> difference. For a single node, see [salvaging](recovery.md#salvage-corrupt-data).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionblockdamaged
  - alert: DeucalionBlocksUnreadable
    expr: increase(deucalion_storage_scrub_failures_total[3h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot read all of its blocks.'
      #> Apply the remedy in the node's log, such as correcting the permissions or the limit on open
      #> files. The blocks may be intact, so nothing is moved or deleted. A sector that the disk
      #> cannot read causes [`DeucalionBlockDamaged`](#deucalionblockdamaged) instead.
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
      #> Search the logs for `island`, and check the free disk space and the permissions of
      #> `island/` on each former island. The leader also reports the failures of other nodes. The
      #> [merge](../background/how-it-works.md#the-island-merge) is retried by itself, and until then,
      #> queries of the outage may be incomplete.
      description: 'The samples of an outage are not replicated, and queries of that time may be incomplete. The log of the node has the error. Do not wipe or remove a former island, because it may have the only copy.'
      #> **Do not wipe or remove a former island before it has merged its samples**, because it may
      #> have the only copy.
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
      #> Query `sum by (result) (rate(deucalion_cluster_proposals_total[5m]))`. For `overloaded`,
      #> look for [slow commits](#deucalionwritesnearlimit) and
      #> [throttling](#deucalionwritesthrottled). For `error`, fix the logged cause. If nothing
      #> fails, see [write stalls](#deucalionwritesstalled).
      description: 'Writers get status 503 and retry, so nothing is lost until their queues overflow. Usually samples arrive faster than the cluster commits or flushes them. Check the log of the node, the latency of the disks and the CPU usage of the leader.'
      #> Senders retry, and lose nothing until their queues overflow. Scrapes and rules may lose
      #> samples.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionproposalsfailing
  - alert: DeucalionSamplesRefused
    expr: sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) / (sum by (job) (rate(deucalion_remote_write_refused_samples_total[10m])) + sum by (job) (rate(deucalion_remote_write_samples_total[10m]))) > 0.01
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} is rejecting {{ $value | humanizePercentage }} of the incoming samples.'
      description: 'Act on the reason label of deucalion_remote_write_refused_samples_total. The rejected samples of remote write or OTLP are lost, because senders do not retry them. Search the logs of all nodes for Rejected pushed samples, which names the sender and a series.'
      #> Query `sum by (reason) (rate(deucalion_remote_write_refused_samples_total[5m]))`, and find
      #> that `reason` in [the log](senders.md#find-the-sender-of-rejected-samples).
      #>
      #> | `reason` | Remedy |
      #> |---|---|
      #> | `duplicate` | Two senders write different values to one series. Give them distinct labels, or enable [HA deduplication](senders.md#ha-deduplication). |
      #> | `out_of_order`, `too_old` | Samples arrive late. Raise `out_of_order_time_window`. |
      #> | `late_delta` | Send [deltas](senders.md#otlp-delta-metrics) in order and in batches, from one source per series. After a failover, this can also count harmless retries. |
      #> | `out_of_bounds` | Correct the sender's clock. |
      #> | `invalid*` | Fix the exporter. |
      #> | `too_many_series` | See [`DeucalionNewSeriesRefused`](#deucalionnewseriesrefused). |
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
      #> See how to [find the label](load.md#find-what-fills-the-database), [delete
      #> series](samples.md#delete) or [shard](load.md#sharding). [The
      #> limit](size.md#memory-based-limits) also applies to the size of the labels.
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
      #> Avoid `--storage.max-series=0`, which lets a spike crash all nodes.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionnewseriesrefused
  # An island copies only scraped series, so the second line skips clusters that hardly scrape.
  - alert: DeucalionWorkHeldBack
    expr: sum by (job, kind) (increase(deucalion_work_held_back_total[10m])) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} has quarantined a {{ $labels.kind }} that was running when nodes crashed.'
      description: 'Identify it with "deucalion quarantine ls" or the Cluster page, and remove the target, rule, query or sender. Otherwise one node retries it after ten minutes or more, and may crash again. Everything else continues. Report the cause with the logs of the nodes. If the crashes had another cause, run "deucalion quarantine lift".'
      #> See [crashes and quarantine](troubleshooting.md#crashes-and-quarantine).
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
      #> Follow **[Free a full disk](full-disk.md)**. The other disks may follow this one, and the
      #> cluster rejects writes once a majority is low. The alert ends 15 minutes after there is
      #> space.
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
      #> Follow [Free a full disk](full-disk.md#what-fills-the-disk) before the cluster rejects
      #> writes.
      description: 'All nodes store the same samples, so the other disks may follow. deucalion_disk_usage_bytes shows what is growing. Enlarge the disk, set a size-based retention, or shorten the retention, which frees space after the undo window or a call of clean_tombstones. No retention frees user snapshots, old Prometheus files or before-recovery-* directories; delete those that you no longer need.'
      #> The forecast extends the last day, so it overestimates after an import, or just before the
      #> retention frees space.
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
      #> **The removal is permanent.** [Undo the
      #> change](retention.md#undo-a-change-of-the-retention), or silence the alert if the change is
      #> intended. The alert also fires if no node can count the hidden samples.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionretentionhidessamples
  - alert: DeucalionFlushFailing
    expr: increase(deucalion_storage_flush_failures_total[15m]) > 0 or increase(deucalion_storage_merge_failures_total[15m]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Node {{ $labels.instance }} cannot write blocks.'
      description: 'The usual cause is a full disk; the log of the node has the error. The node keeps retrying, its memory usage grows, and writes stall once too many memtables are frozen. On a disk I/O error the process exits instead; see DeucalionRestarting.'
      #> See [Free a full disk](full-disk.md).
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
      #> If only the leader is affected, as with `disk is full`, run `deucalion transfer-leader`. An
      #> inconclusive [check after a catch-up](../background/how-it-works.md#snapshot-catch-up) also
      #> stalls the uploads. Meanwhile, deleted samples may stay in the bucket.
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
      #> **[Data loss](long-term-storage.md#retention) is imminent**, so also take a
      #> [backup](backup.md#back-up) elsewhere. If `deucalion_retention_size_waiting_for_upload`
      #> is 1, the cause is the size limit.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistorydroppending
  - alert: DeucalionHistoryLost
    expr: increase(deucalion_ship_lost_seconds_total[6h]) > 0
    labels:
      severity: critical
    annotations:
      summary: 'Cluster {{ $labels.job }} dropped about {{ $value | humanizeDuration }} of samples that were never uploaded to object storage.'
      #> [Restore the uploads](#deucalionhistorynotshipped), enlarge the disks or raise the
      #> retention, because the loss continues until then. The log of INSTANCE gives the time range,
      #> and the limit that forced the drop. To recover the samples, raise the retention on a
      #> majority, and then [restore a backup](backup.md#restore).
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
      #> See [lost and corrupt objects](long-term-storage.md#lost-and-corrupt-objects). `disputed`
      #> blocks [need a decision](long-term-storage.md#disputed-blocks), and so do those with
      #> [earlier labels](long-term-storage.md#changing-the-external-labels).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionhistoryblocksmissing
  - alert: DeucalionHistoryForeignChanges
    expr: increase(deucalion_ship_foreign_changes_total[1h]) > 0
    labels:
      severity: warning
    annotations:
      summary: 'Another program is modifying the blocks of cluster {{ $labels.job }} in object storage.'
      description: 'Stop the program, which is usually Thanos Compact, or exclude the external labels of this cluster with its --selector.relabel-config. The leader has removed the deletion marks, and its log lists the blocks.'
      #> Then run `deucalion bucket ls`, because the program may already have deleted blocks.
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
      #> If a node has no such log, check that it has `/etc/deucalion/backup.args`, and that
      #> `systemctl list-timers` shows `deucalion-backup.timer`. Once you have corrected the
      #> error, `sudo systemctl start deucalion-backup` takes the backup at once.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionbackupoverdue
  - alert: DeucalionBackupPruningFailed
    expr: max by (job) (deucalion_backup_pruning_failed) == 1 and max by (job) (deucalion_backup_interval_seconds) > 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: 'Cluster {{ $labels.job }} cannot remove its old backups.'
      description: 'Correct the error in the log of deucalion-backup.service on the nodes, or in that of the CronJob. The destination grows with every backup.'
      #> The cause is usually a file of another owner, or an unreadable manifest. Repair such a
      #> `backup/NAME.json`, or delete that backup.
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
      #> `deucalion peers` and the *Cluster* page show the differences. **If the retention differs,
      #> first see [cluster-wide settings](#deucalionsettingdiffers)**, because the wrong value can
      #> delete samples. Give all nodes the same files and flags, and the same environment variables
      #> in `external_labels`, then reload or restart them. Until then, results and permissions can
      #> depend on which node does the work.
      description: 'Give all nodes the same files and flags, and the same environment variables in external_labels, then reload or restart them. "deucalion peers" and the Cluster page show the differences. Results and permissions can depend on which node does the work.'
      #> With a [pushed configuration](configure.md#pushed-configuration), check that every node has
      #> `--config.source=cluster`, and read the log of the node that differs.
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
      #> Senders with a new password lose samples on that node.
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
      #> With systemd, `ssh node1 sudo systemctl reload deucalion` sends the signal. If the error is
      #> in a pushed configuration, push a corrected one, or run `deucalion config rollback`. Until
      #> then, the node may fail to restart. See also [roles](#deucalionrolesreloadfailed).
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
      #> Clients use the `web` port, and the nodes the `cluster` port. See
      #> [Certificates](security.md#certificates).
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalioncertificateexpiressoon
  - alert: DeucalionMigrationIncomplete
    expr: sum by (job, instance) (deucalion_adopt_incomplete_blocks) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'The cluster lacks samples of {{ $value }} Prometheus blocks in the data directory of {{ $labels.instance }}.'
      #> Wait while `deucalion peers` shows progress. Otherwise see [If the migration is
      #> incomplete](../start/migrate.md#if-the-migration-is-incomplete). **Keep the
      #> old blocks or snapshot, because they may be the only copy of these samples.**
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
      #> Read the log of the leader, and fix the endpoint before its
      #> [backlog](../background/how-it-works.md#backlog) reaches the limit, or it permanently
      #> misses samples. If `prometheus_remote_storage_shards` equals
      #> `prometheus_remote_storage_shards_max`, raise `max_shards` or `max_samples_per_send` in its
      #> `queue_config`. A reload keeps the backlog.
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
      #> The log of the leader has the cause. The endpoint has [rejected
      #> samples](#deucalionremotewritedropping), its
      #> [backlog](../background/how-it-works.md#backlog) has reached a limit, or the voters that
      #> had the backlog were down. To cover longer outages, set `--raft.unshipped-log-size` to
      #> [more than two hours of the log](size.md#disk-and-network).
      description: 'The endpoint rejected samples, it fell further behind than the Raft log that is retained for it, or the series limit needed the room of ended series. The log of the leader has the cause.'
      #> After island mode, read the log of the former island too. The endpoint needs an
      #> out-of-order window for [samples that are merged
      #> late](../background/how-it-works.md#merged-samples). The cluster still has the samples.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionremotewritelosing
