// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package remotewrite receives pushed samples: Prometheus remote write (versions 1 and 2), OTLP
// metrics and the text formats. All of them are committed to the Raft log through an fsm.Batch.
//
// The package makes three guarantees:
//
//   - Nothing is committed from a request that fails to decode. The batch is proposed only after
//     the last byte has been read.
//   - An invalid series or sample does not fail the rest of its request. It is rejected, the
//     response gives reasons and counts, and everything else is committed. Prometheus instead rolls
//     back the whole request for version 1 and OTLP.
//   - A request succeeds only if its samples were committed. Samples are accepted or rejected when
//     the log entry is applied, not based on the possibly stale state of the receiving node, so
//     every node gives the same response. The status 503 is used for exactly those failures that a
//     retry can fix, such as loss of quorum or clock skew.
//
// Remote write is decoded in a single pass, directly into the batch. Prometheus's receiver builds a
// label set for every series in every request, which costs about twenty times as much as the
// append. This package instead uses the encoded label fields as a lookup key for known series, and
// parses and validates labels only for new keys. Version 2 builds the same key from its symbol
// table, so both versions share one cache. OTLP is translated by Prometheus's own code.
//
// # OTLP deltas
//
// Every node forwards deltas to the leader, which adds each to the newest stored sample of its
// series. That takes a second commit; see deltaBatch.
//
// The timestamp of a delta, in nanoseconds, must be after that of the previous request for the
// series. A series holds one sample per millisecond, so a delta whose millisecond is taken is
// stored in the next free one, and is rejected as late_delta if that is more than a second later.
// All deltas of one request and millisecond are added up, even equal ones. A delta that is rejected
// as too_old still counts toward the sum if the same request has a newer delta of its series.
//
// A sum restarts if its series was idle and was dropped from memory, or if its newest sample is
// deleted, stale or not finite. A native histogram also restarts if its explicit bounds change.
//
// If the explicit bounds of a classic histogram change, only the new buckets start at zero. The sum
// of an exponential histogram keeps the lowest scale and the widest zero bucket that it has
// received, until it restarts.
//
// If the senders have a replica label, a delta that starts before the newest stored sample is
// skipped, because a delta that overlaps the stored ones cannot be split. A replica's second
// request for the same millisecond is rejected.
//
// # Retries of deltas
//
// A delta counts as a retry if an earlier request had the same series, timestamps and value. The
// leader remembers up to 50,000 recent deltas. For an older delta, or after a failover, it can only
// compare with the stored samples. It then never adds a delta that is not newer than the newest
// sample, and the response depends on the delta's value and interval:
//
//   - If the delta does not match the rise of the series at its timestamp, it is rejected as
//     late_delta.
//   - If it matches, and starts at the previous sample, it is a retry and succeeds.
//   - If it matches, and starts after the previous sample, as after a pause, it succeeds with a
//     warning in partialSuccess that it was taken for a retry.
//   - If it matches, but starts before the previous sample, the intervals overlap. It is rejected
//     as late_delta, and the error says that it is lost unless it is a retry.
//   - If it has no start timestamp, or an interval of less than a millisecond, it is rejected in
//     the same way.
package remotewrite
