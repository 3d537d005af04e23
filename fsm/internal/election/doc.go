// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package election implements HA deduplication from log format level 11 on. It builds one copy of
// each series from the samples of several replicas that observe the same targets.
//
// The unit of deduplication is the scrape of a metric family: the samples that one replica has for
// the series of a family (see package metricfamily) at one timestamp. Each family has an elected
// replica, whose scrapes are stored. Samples that cannot be decided yet are held:
//
//   - Those of a standby, until the elected replica has covered their time.
//   - Those of an incomplete scrape. Senders spread the series of a family over queues with
//     independent lag, so a crash would otherwise leave part of a histogram stored.
//   - Those of a scrape that says that the target is lost, or that follows a gap, until the other
//     replicas have confirmed it.
//
// Nothing is held for a sender that has no live partner. The election is sticky, because a replica
// that has just returned has the worst data. The rules are in rules.go.
//
// All decisions follow from the order of the log and the timestamps of the samples, so a change of
// any rule or constant needs a new log format level. Package pairs has the rule of the levels 8 to
// 10.
package election
