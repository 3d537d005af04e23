// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rollout makes a rollout of configuration files take effect at one log index, and keeps
// new nodes from outvoting the configuration in effect. It does no I/O: package cluster/settings
// gathers its inputs and commits its decisions.
//
// # Hashes
//
// Each feature registers hashes of its settings with the node's [Registry]. The leader commits a
// hash to the key-value store when a majority of the voters reports it; see [View.Decide]. A node
// is outvoted if its own hash differs from the committed one. The committed hashes survive
// restarts, so a voter that is down does not make a wrong configuration right.
//
// Only hashes are replicated, because configuration files hold credentials and refer to local
// files. Package cluster/settings decides the settings whose values are replicated, such as the
// retention and the external labels.
//
// # Whose value applies
//
// While the nodes' files differ, each setting comes from one of these sources:
//
//   - The majority decides a job's static targets, URL, interval, relabeling and limits, the rule
//     files, alert_relabel_configs, and the set of remote_write endpoints with their
//     write_relabel_configs. An added job, static target or endpoint can start earlier.
//   - The leader supplies the other remote_write settings, such as credentials, queues, and the URL
//     of a section that has a name.
//   - The scraping node supplies a job's other service discovery, credentials, TLS, proxy,
//     scrape_timeout and body_size_limit.
//   - Alerts go to the Alertmanagers of all nodes together.
//   - Each node applies its own remote_read, otlp, tracing, runtime, query log and web.yml.
//
// Only the first group counts as a difference between nodes. External labels that identify a node,
// localhost targets on different machines, and a job or static target that only a minority has do
// not count either, because they may differ on purpose.
//
// # Inheritance
//
// Inheritance decides whose vote counts, for hashes and values alike. The leader replicates one
// [InheritedRecord] for each group of settings, and updates it with [InheritedRecord.Next].
//
// A voter whose data directory has never run with the value in effect of a setting is an heir: its
// vote is replaced with that value. All tallies count the replaced votes, so a majority still means
// a majority of all voters. An heir gains its own vote, permanently, when it has the value itself or
// when the last voter that had the value leaves. If the established voters all change the value
// instead, the heirs follow their majority. A [Guard] restricts both for settings that destroy data.
//
// The rules in detail:
//
//   - Each setting, external label, job, static target and endpoint is inherited separately.
//   - The voters that bootstrap a cluster inherit nothing. The survivor of a forced recovery counts
//     as a new voter.
//   - A shorter retention or undo window, a lower size limit, another retention policy and the
//     removal of the bucket can destroy data. The heirs keep the old value until a majority of all
//     voters is configured to drop the same samples.
//   - When the last voter that had the value is wiped, scaled down or left out of a forced recovery,
//     an heir keeps inheriting the retention time, size limit, retention policy, bucket retention
//     and undo window for as long as its own value would keep less. Pods with emptyDir volumes and
//     --cluster.kubernetes are exempt, because every change of a flag wipes them. To lower such a
//     setting, the operator runs one node with the value in effect, and then changes all nodes.
//   - When a single node grows into a cluster, the new nodes inherit all of its jobs, so these become
//     jobs of the cluster. To keep a job on the first node alone, the operator must remove it there
//     after the other nodes have joined, and add it again.
//
// # Limits of a rollout
//
// A rollout has the effect of one Prometheus that is reloaded when a majority has the new files,
// with these exceptions:
//
//   - A target can miss one scrape, because its new settings can give it another offset within its
//     interval.
//   - Localhost targets and service discovery, including file_sd_configs files, follow their own
//     node. An added job or target starts with the first node that has it.
//   - A removed target's stale markers wait until the discovery of every live node has dropped it,
//     so that one node's faulty discovery cannot end its series.
//   - If a target keeps its labels but gets a new address, that address is used once a majority has
//     it, or once no scraping node has the old one. Otherwise two nodes would write to the same
//     series.
//   - If a target's path or address changes and its new owner misses two intervals, its series are
//     stale until the first scrape, because the old URL then counts as a removed target.
//   - If the nodes have three versions of the files, the jobs of one version can run with the rules
//     of another, because each job and the rules follow their own majority.
//   - An island runs its own files, so that jobs and rules can be changed without a quorum. A
//     target that exists only during an outage may get no stale markers.
//   - A node that is reloaded early keeps the agreed jobs, with their previous discovery and
//     credentials, until the majority follows or the node restarts.
//   - If no two nodes agree, each applies its own settings. A wrong relabeling rule then drops
//     data, and a wrong URL makes up alternate.
package rollout
