// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package dedup implements HA deduplication. It builds one copy of each series from the samples of
// several replicas that observe the same targets. This comment describes the rules from log format
// level 11 on. The rules of the levels 8 to 10 are in pairs*.go, and
// docs/how-to/senders.md has the requirements for the senders.
//
// Replicas scrape a target at different moments. If their samples were interleaved, counters could
// appear to decrease, and the buckets of a histogram would not add up. One replica at a time is
// therefore elected, and only its scrapes are stored. This election is unrelated to that of Raft.
//
// # The rules are frozen
//
// All decisions follow from the order of the log and the timestamps of the samples, so the nodes
// agree without a clock or an external key-value store. Nodes of different releases apply the same
// log, so they would diverge if a rule, a constant or the snapshot encoding changed. Each fix would
// need a new log format level, and the old behavior would have to stay. More rules would not remove
// the limits anyway, because timestamps cannot tell a dead replica from a late one.
//
// A newly found deviation from the ideal result is therefore documented under "Limits" below, and
// not fixed. TestHARulesAreFrozen in package hamodel pins the behavior, and TestHAKnownDeviations
// ties the deviations to their limits.
//
// Level 12 has the rules of level 11, with stricter handling of restarts and short intervals.
//
// # Terms
//
//   - A family is a set of series that must come from the same replica, because they differ only in
//     le, quantile, alertstate or the suffixes _bucket, _sum and _count; see seriesutil.FamilyKey.
//     Its series are its members. Each family has its own election, so a replica that loses one
//     target is replaced only for the series of that target. The job and instance labels are no
//     safe key, because different pairs share them.
//   - A scrape is the set of samples that one replica has for a family at one timestamp. The result
//     of a rule evaluation counts as a scrape too.
//   - The scrapes of the elected replica are stored. The other replicas are standbys. There is no
//     failback, because a replica that has just returned has the worst data.
//   - An epoch is the time range for which one replica is elected.
//   - A replica is alive until it has been silent for the failover timeout, which is 1.5 intervals
//     plus 10 seconds, but at most 7 intervals. A sender without a live standby is alone, and
//     nothing is held for it.
//   - A sample is held while it cannot be decided yet, and released when it is to be stored. The
//     sender gets an acknowledgment in either case.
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
// Only the timestamp of a later sample shows that the failover timeout has passed, and a query for
// the present cannot wait for that sample. So once the stored samples are overdue, PromQL and
// federation also see the held samples that a takeover would store.
//
// Remote read, remote_write and backups see only the stored samples.
//
// The metric deucalion_replica_twin_samples_total should rise at the rate at which one replica
// sends. If deucalion_replica_changes_total rises although no replica fails, lags or loses a
// target, the replicas have different scrape intervals or clocks.
//
// Without an out-of-order window, a late sample is still accepted if it is at most two minutes plus
// one interval late, and belongs to no histogram, summary or rule.
//
// Timestamps and durations are in milliseconds.
//
// # Limits
//
// Around a failure, the stored series can differ from what one healthy Prometheus would have
// stored:
//
//   - Short intervals: At intervals of 5 seconds or less, a replica that lags by more than about 10
//     seconds can be treated as failed when the other replica restarts. Rule results can then be
//     missing or incomplete, and alerts can have the wrong state for a while.
//   - Long intervals: At intervals above 2.5 minutes, a takeover can store two samples close
//     together. A series that is not named like a counter, such as a recorded sum, can also fall by
//     more than 0.1%. The function rate treats that fall as a counter reset.
//   - Rule results: The cluster stores incomplete results if the elected replica has missed
//     scrapes, or if a restarted replica takes over before it has enough history. Firing alerts are
//     then stored as pending. A recorded series also has a gap if it drops sharply just before its
//     lagging replica restarts.
//   - Restart during an outage: A restarted replica can take over by delivering its backlog first.
//     The healthy replica then takes over again, unless the incomplete rule results exceeded half
//     of the correct values.
//   - Alert states: Replicas with a backlog can disagree about when an alert fires. ALERTS can then
//     show both states, or neither, for one or two evaluations. An alert that resolves just after a
//     restart can be pending for one more evaluation.
//   - New series: A series can lack samples at its start in three cases. First, a sender's queue
//     hangs or crashes during the first scrapes of a histogram, which then lack some series.
//     Second, the elected replica restarts after the first scrape, while the standby lags. Third, a
//     histogram, summary or rule result begins while one replica is down, or far ahead after an
//     outage. An out-of-order window prevents the third case.
//   - Failure during a backlog: A standby cannot take over in time if it has a backlog after an
//     outage, or lags by more than 8 scrapes and more than a minute. The cluster then stores the
//     gaps and the up == 0 of the failed replica. With an out-of-order window, the backlog fills
//     the gaps later.
//   - A crash loop while both replicas are down: If a replica delivers just one scrape between two
//     crashes, its downtime looks like a longer scrape interval. The first scrapes after the
//     replicas return can then be missing, for at most one failover timeout.
//   - Partial scrapes: With an out-of-order window, the backlogs after an outage can add part of
//     one scrape to a histogram. During a backlog, or without a live standby, a query for the
//     present can see part of a scrape, as in Prometheus.
//   - Rising gauges: A takeover skips the samples in which a counter would fall, for at most four
//     intervals or a minute, whichever is longer. This also affects a gauge that has only risen so
//     far, because it looks like a counter.
//   - Regained targets: If a target recovers and only the standby can reach it, up stays 0 for as
//     long as the standby lags. The standby's first scrape of a regained target can look like a
//     counter reset, if it is stored or a query sees it.
//   - End of a series: A series that only a crashed replica sent gets no stale marker, so it stays
//     visible for five minutes. So does a series that ends after one scrape by each replica, if the
//     elected one has crashed, because its interval is not known yet. While no samples arrive, a
//     series can vanish up to half an interval earlier than on the standby.
//   - Queries for the present: If the elected replica is late, a query may see a sample of the
//     standby that is never stored. The next query can then return a slightly lower counter.
package dedup
