// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package backfill computes the samples that recording rules would have recorded in the past.
//
// The server keeps no state. Each request evaluates one slice of the time range, imports it, and
// returns the start of the next slice. Samples are at multiples of their group's interval and only
// fill gaps, so a slice can be repeated on any node, and the result does not depend on where the
// slices end.
//
// A wrong sample is never overwritten. So a slice checks that the rules which it reads have history
// (history.go), and compares its results with the stored samples (compare.go, repair.go). It
// recommends a delete only if that provably loses nothing (proof.go).
//
// The results are those of live evaluation, including stale markers, limit and query_offset. Other
// rules do not see results that the retention has expired. A backfill ends up to a minute before
// the present, because the latest scrapes may not be stored yet. A node runs one backfill query at
// a time, with a lower priority than live rules.
//
// Alerting rules are skipped. Results that are older than the local retention go to the bucket, and
// those that the retention expires are left out. Without a retention policy, nothing warns of a
// result whose range reaches back beyond the retention. Incomplete input, such as an unreachable
// bucket, stops a backfill, whereas an evaluation that would also fail live only leaves a gap.
//
// A rule is much slower if it needs one query per timestamp. That applies to rules that use @, a
// negative offset, topk, bottomk or limitk, and to rules that read their own results, a later rule
// of their group, or a group with a larger query_offset.
//
// Other old samples take other paths: monitor/island merges those of island mode, cluster/imports
// imports blocks, and history/shipper uploads old blocks to the bucket.
//
// # Missing history
//
// Before it writes a slice, the backfill checks the rules that it reads, directly or indirectly. If
// a rule that is not selected lacks history from the start on, the backfill stops. Four other cases
// only cause a warning:
//
//   - A range, an offset or a subquery reads missing history before the start. The values are as if
//     the rule had been added at the start. Before the start, the check can overlook single missing
//     series.
//   - Backfilled samples after the end depend on the history that this backfill has added.
//   - A selector finds no samples and matches no known rule, but its rule still has results.
//   - A rule reads ALERTS, which lacks history and cannot be backfilled.
//
// # The comparison
//
// The comparison covers only timestamps that are exact multiples of the group's interval, which
// live results have only by chance. It skips times without any input, and series that the rule does
// not return but another known rule may record.
//
// Samples do not record where they came from. A repair therefore deletes them without a preview
// only if their values can be computed again from a shorter history of the rules that they read. In
// all other cases the operator decides, and the texts in repair.go give the reasons for and
// against. A rule gets at most maxDeletions selectors. Beyond that, the repair gives the number of
// series, and the operator writes the selector.
package backfill
