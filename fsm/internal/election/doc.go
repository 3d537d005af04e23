// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package election implements HA deduplication from log format level 11 on. It builds one copy of
// each series from the samples of several replicas that observe the same targets. Package pairs has
// the rules of the levels 8 to 10, and docs/background/ha-election.md has the promises.
//
// # The rules are frozen
//
// All decisions follow from the order of the log and the timestamps of the samples. Nodes of
// different releases apply the same log, so they would diverge if a rule, a constant or the
// snapshot encoding changed. Each fix would need a new log format level, and the old behavior would
// have to stay. A newly found deviation from the ideal result is therefore documented as a limit in
// docs/how-to/ha-deduplication.md, and not fixed. TestHARulesAreFrozen in package hamodel pins the
// behavior, and TestHAKnownDeviations ties the deviations to their limits.
//
// Level 12 has the rules of level 11, with stricter handling of restarts and short intervals.
//
// # Terms
//
//   - A family is a set of series that must come from the same replica, such as those of a
//     histogram; see package metricfamily. Its series are its members. Each family has its own
//     election. The job and instance labels are no safe key, because different pairs share them.
//   - A scrape is the set of samples that one replica has for a family at one timestamp. The result
//     of a rule evaluation counts as a scrape too.
//   - The scrapes of the elected replica are stored. The other replicas are standbys. There is no
//     failback, because a replica that has just returned has the worst data.
//   - An epoch is the time range for which one replica is elected.
//   - A replica is alive until it has been silent for the failover timeout. A sender without a live
//     standby is alone, and nothing is held for it.
//   - A sample is held while it cannot be decided yet, and released when it is to be stored.
//   - A scrape is final once no further sample of it is expected. A final scrape is partial if one
//     of its samples was lost. Both matter because senders spread the series of a family over
//     queues with independent lag.
//   - The quality of a scrape is down, degraded or healthy. A scrape is outranked if another
//     replica has a better one for the same time.
//
// # States of a family
//
// The first sender is elected, and the family starts in Storing. A scrape is down if it has only
// stale markers or up == 0. It is degraded if it suggests a restart: a pending alert, or a recorded
// value that has fallen by half, or by 1% if it had only risen.
//
//	Storing  -> Holding   a scrape is incomplete, down, degraded or follows a gap
//	Storing  -> Overdue   the failover timeout passes
//	Holding  -> Storing   the scrape is completed or confirmed, or the wait times out
//	Holding  -> Takeover  a standby has a better scrape
//	Holding  -> Down      the stale markers or up == 0 are confirmed
//	Overdue  -> Storing   the elected replica resumes
//	Overdue  -> Takeover  a standby has a whole scrape
//	Down     -> Storing   the elected replica resumes
//	Down     -> Takeover  a standby resumes first
//	Takeover -> Storing   the standby's held scrapes are stored, unless a counter goes back in them
//
// # The path of a sample
//
// Tracker.Observe records the arrival (replica.go) and holds the sample, or returns a verdict if
// the sample is late (observe.go). The family then chooses the scrapes that it can store
// (rules.go), based on their completeness (scrape.go), their quality (quality.go) and the gaps that
// they leave (gap.go). It releases their samples (commit.go), unless a counter would go back
// (counter.go).
//
// The rules also run for families that receive no samples (sweep.go), and on a copy of a family for
// queries (preview.go). Nearly all samples take a fast path with the same effect (steady.go).
//
// Timestamps and durations are in milliseconds.
package election
