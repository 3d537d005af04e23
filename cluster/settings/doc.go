// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package settings decides, together with the other nodes, which cluster-wide settings and which
// configuration are in effect.
//
// Each node publishes its own values as node attributes. The leader counts them as votes and
// replicates the result, so one misconfigured node changes nothing, even while it leads.
//
// table.go has one row for each cluster-wide setting, and the pure decisions in vote_*.go loop over
// those rows. Scrape jobs and rule files are compared by hash instead. Package cluster/rollout
// decides on the hashes, and on which nodes inherit a hash or a value. The other files gather the
// votes and write the outcome, which includes the log format level after an upgrade.
//
// After an outage, the out-of-order window in effect is wider than the elected one for a while
// (outage_window.go). Votes and differences concern only the elected window.
//
// Invariants:
//
//   - A value takes effect only through the log, so all nodes change it at the same index.
//   - Majorities are counted among all voters. A voter that is down supports no change. Only a new
//     cluster without a majority takes its first leader's values.
//   - A new or wiped node inherits the values in effect, and has no vote on those in which it
//     differs while a voter that has them remains.
//   - No samples enter the log after an outage until the window has been widened.
//   - This package never changes a cluster ID that is set, and never lowers the log format level.
//   - Each kind of proposal is made on the goroutine of one leader task, so that one based on an
//     older configuration cannot overtake a newer one. A reload triggers those tasks.
//     Manager.Release is the exception, and shares a mutex with the task that records the
//     inheritance.
package settings
