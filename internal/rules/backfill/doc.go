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
// Other old samples take other paths: monitor/island merges those of island mode, cluster/imports
// imports blocks, and history/ship uploads old blocks to the bucket.
package backfill
