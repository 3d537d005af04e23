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
//
// # Adding a setting
//
//  1. Add a field to protocol.Settings, with a JSON name and omitzero. Describe it in
//     api/openapi.yaml, and run "go test ./cluster/protocol -update". Nodes of the previous release
//     report no value, so the zero value must mean their behavior.
//  2. Add a row to table. The setting then has a vote, inheritance, warnings and a series of
//     deucalion_cluster_setting_differs. If a wrong value can destroy samples, also set keepsAll and
//     outlasts.
//  3. Pass the node's flag through cluster.Config and Config, and set the field in ownValues.
//  4. Read the value in effect in a new method of Manager, with
//     WithFlags(protocol.Settings{}, m.poller.inheritance.get().Flags). It is zero until a majority
//     agrees on another. Do not fall back to the node's own value, or the nodes disagree until a
//     leader has recorded the setting.
//  5. Test it beside cluster/inheritance_test.go, add its encoding to TestStoredFlags, and list it
//     in docs/how-to/configure.md.
//
// During an upgrade, a leader of the previous release does not know the setting, and forgets who
// inherits it. Each node reads the value at its own time, so the state machine must not depend on
// it. A value that decides which samples are accepted must also be a field of entry.Settings, which
// the row's decide sets and withSettings reads. That field needs a new log format level.
package settings
