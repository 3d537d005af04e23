// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package failover keeps the leadership on a node that is able to lead.
//
// It runs the health checks, replaces a leader that has exited, is silent or commits nothing, and
// transfers the leadership on request, at shutdown and away from a degraded node.
//
// Invariants:
//
//   - This package only decides when an election starts, and who stands. Raft's safety does not
//     depend on it, and Raft's own timers remain as a fallback.
//   - The elector starts a campaign only after a majority has given up on the leader, so one node
//     with a broken link cannot depose it. The leader hands over if another voter has all links.
//   - A degraded leader steps down only for a voter that is fitter, so it stays if all nodes are
//     degraded alike. With a low disk or a wrong clock, it steps down for any voter that is able to
//     lead.
//   - At most one leadership transfer runs at a time.
//
// A silent leader is replaced after one election timeout, and one that commits nothing after 1.5. A
// follower that has used up its own CPU quota waits for up to 13.5, because it would do no better.
// It logs a warning, and counts the stall in deucalion_cluster_elections_postponed_total. If no
// node can commit, the last leader stays.
//
// Replacing a leader that has less than about 1% of a CPU core can take half a minute. A firewall
// or proxy that briefly refuses connections to the leader looks like a crash, and causes an
// election. Writes then usually pause for under a second, and rarely for 6 seconds.
package failover
