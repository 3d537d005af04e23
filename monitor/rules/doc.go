// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rules evaluates rules and sends alerts to Alertmanagers on the leader, using Prometheus's
// rules and notifier packages.
//
// The leader stores the progress of each rule group and the active alerts in the replicated
// key-value store, so the next leader continues where it stopped (state.go, resume.go). In this
// package, a "slot" is a timestamp at which a group is scheduled to be evaluated.
//
// A fault of the leader alone does not stop alerting: the leader sends alerts through other nodes
// if it has to (relay.go), and compares its rules with theirs (majority.go).
//
// During an outage, a rule is held if it needs series that clients send with remote write or OTLP,
// and is evaluated twice if it reads those and others (outage.go). The identifiers of this package
// call such series "pushed", and such rules "paused" and "compared".
//
// A rule is also held while a migration imports the time range that it reads. The identifiers call
// such a rule "waiting" (wait.go).
//
// Groups come from the rule files and from the replicated state (stored.go).
//
// # Corner cases
//
//   - A group that needs more than half of its interval does not wait for the beat (beat.go).
//   - The waits for finished scrapes and for earlier groups are short, so that one slow node or
//     group cannot delay all alerts. If a wait runs out, the rule reads the previous samples.
//   - A rule that reads an earlier rule's results needs an extra commit if its expression has a
//     range or an offset, or if those results include histograms, stale markers or more than
//     maxPendingSamples samples (pending.go).
//   - If a reload or a shutdown cancels an evaluation, the remaining rules count as failed
//     (interrupt.go).
//   - A selector can hold its rule if it has matched only received series, or results of held
//     rules, since seriesLifetime before the outage (pushed.go).
//   - A quorum confirms the leadership before each evaluation and notification, so a deposed leader
//     sends nothing.
//   - Before the leader resolves an alert of a former island, it waits for the island merge, and
//     for the global scrape_interval plus scrape_timeout (island_alerts.go).
//   - An island takes a refused connection for proof that a node has exited. So if a firewall cuts
//     it off by rejecting connections, it renews held alerts that the leader may have resolved
//     (send.go).
//   - An alert that became true in the last seconds before an outage is not renewed if its rule is
//     compared, because both evaluations lack it.
//   - The alerts of a former island expire in Alertmanager if its node restarts before the leader
//     has fetched them.
//   - An outage counts toward the "for" of an alert on received series, unless its rule reads a
//     recorded series (recheck.go).
//   - An Alertmanager that only other nodes have discovered has the prefix "relay+" in the leader's
//     metric labels, and the suffix "@node=ID" if it is at another machine's localhost. Removing an
//     Alertmanager takes effect when the last node is reloaded.
package rules
