// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package island implements island mode, a degraded mode in which a node without a quorum keeps
// scraping and alerting.
//
// Without a quorum, nothing can be written to the replicated state. A node in island mode (an
// "island") scrapes all targets, evaluates all rules and notifies Alertmanagers on its own, like
// one replica of a Prometheus HA pair. It writes to a local store, and its queries merge that store
// with the replicated state. Rules need the samples of all targets, so such islands do not share the
// work. When a majority is gone, every survivor is an island. When a majority is alive but stalled,
// one island covers for the others, so that they have the CPU time to form a quorum (package
// trigger, watch.go, cover.go).
//
// Low disks on a majority stop the commits too. Nodes report that themselves, so there is nothing to
// wait for: every node that is up to date becomes an island at once, and its store uses memory if the
// disk is low (package localdb). These nodes stay ready and connected, so they share the targets and
// copy each other's scrapes (sharing.go, copies*.go).
//
// Once the cluster commits again, the nodes leave island mode, and its data has a gap. The leader
// merges their rule states and resumes the rules (recovery.go). All readers fetch the gap from the
// former islands (gap.go). Each of these commits its last writes (handover.go), and then imports the
// samples that the cluster lacks, one window at a time (the "island merge", merge.go). A
// writers.Filter selects those samples. If the rest of the cluster kept its quorum while the node
// was cut off, there is no gap, and only successful scrapes are merged. A heartbeat in the
// replicated state distinguishes the two cases (outages.go). In both, remote write waits for the
// merge (offer.go, return.go).
//
// # Corner cases
//
// The limits that matter to operators are in docs/background/how-it-works.md. These are the details:
//
//   - A majority that is alive but stalled delays island mode to at least three election timeouts.
//     The island that covers for it takes 90 seconds to notice targets that it has not discovered.
//   - The rules of an island wait for its first scrapes if it replaces another island, or has had
//     no samples for maxSampleAge. The wait is at most the global scrape_timeout plus 5 seconds.
//   - An island that reaches neither Alertmanager nor another node holds its alerts until 15
//     seconds after its network returns, and discards them if it rejoins by then.
//   - Among the islands that rejoin within recoveryTimeout, a successful scrape beats a failed one.
//     A later island adds its samples, but up stays 0.
//   - Until the merge, readers take a series from the island with the fewest failed scrapes, and from
//     the others only before and after that.
//   - A delete that a node had not applied when it became an island also removes the matching samples
//     of its store, because their order is unknown.
//   - An island that wins the election with a backlog of scrapes transfers the leadership, because it
//     must also serve the gap.
//   - If an island fails before its merge, rules that read the outage fail for up to
//     recoveryTimeout.
//   - Series can stay visible for five minutes if their target is removed or relabeled before the
//     island has scraped it.
//   - The other nodes of a stalled majority copy the alert state of the island, and one of them
//     takes over if it reaches a target that the island cannot. Alerts about targets that only the
//     first island reached can then start over. An island that is short of CPU or memory is not
//     replaced, because the other nodes are too.
//   - While a stalled majority is alive, its targets move only when island mode starts, because a
//     move needs a commit. Until then, scrapes wait in memory for at most a minute.
//   - While the disks are low, a node scrapes all targets itself only if it is not ready, or gets
//     no copies from a live node for two election timeouts. The merge waits until every other node
//     that still replicates has space for it.
//   - If the file "writers" of the store is corrupt or truncated, as it can be after a crash, the
//     node logs a warning and keeps all samples, but the merge may store some intervals twice.
//   - The merge adds a successful scrape as a whole, unless the cluster has a successful one of
//     that interval. It adds rule results only for the time without a quorum, because the cluster
//     otherwise had the better input.
//   - The merge adds all samples with exposed timestamps that the cluster lacks. It drops the
//     samples whose time has not come yet, because the island's clock was ahead.
//   - The merge works for a fifth of the time, and needs disk space for only one window. An
//     election repeats at most one window.
//   - Before the merge, one selector can read maxResponseBytes within readTimeout, or
//     1/gapMemoryDivisor of the memory limit if that is more. Beyond that, queries get a warning,
//     and rules and readers of raw samples an error. The same applies, except to rules, if several
//     islands have different samples of a series. Queries for label names and values always get a
//     warning until the merge ends.
//   - Remote write does not wait for a node that was cut off if the node restarts instead of leaving
//     island mode, or if it had been back for less than minStableTime. It also does not wait if the
//     cluster has continued all of the node's targets. A scrape that began in island mode delays the
//     merge, so one that takes longer than recoveryTimeout outlasts the wait.
//   - A node that has not returned causes a warning only after an outage of at least maxFailover.
//   - The merge adds failed scrapes only for the time without a quorum. If the cluster's own scrape
//     has failed, up stays 0, because the rules have acted on it.
//   - From 20 seconds after an outage, a rule continues without an island that it cannot reach.
//     Rules get the samples of a node that was only cut off with its merge, because the fault of
//     one node must not delay them.
//   - A node that is cut off from the leader does not become an island while it reaches a peer
//     whose cluster commits.
//   - Island mode does not wait for a scrape that is running on another node, because that would
//     delay true alerts. Such a scrape is repeated or lost.
//   - After 5 minutes without the other nodes, a target no longer gets twice its timeout. It can
//     then fail if it serves one request at a time, and needs more than half of its timeout.
//   - New series take the memory of those that have ended, except for about 30 bytes each until the
//     merge. When the memory is full, the new series of large targets fail first, and up, alerts
//     and rule results fail last.
//   - A node that has missed more deletes than the cluster remembers merges nothing. It keeps its
//     samples in island-unmerged-TIME, for the operator to import or remove (deletes.go).
//   - An island that has restarted needs consistency=local also for the lists of alerts, rules and
//     targets.
//   - With --cluster.island-after=0, rules stop during an outage, and so does a dead man's switch.
package island
