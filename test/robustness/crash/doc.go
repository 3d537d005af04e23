// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package crash crashes nodes at every failpoint of package failpoint.
//
// The cluster runs a load of writes, deletes and tombstone cleanups. Its memtables, snapshots and
// Raft log are so small that they turn over within seconds. In each round, one node is started with
// a failpoint enabled, must crash there, and is restarted. Afterwards, every node must have every
// acknowledged sample, no deleted sample and no sample that was never sent, and the consistency
// check must pass.
//
// These environment variables control the test:
//   - DEUCALION_RUNS is the number of crashes (4 by default). The failpoints take turns in
//     random order.
//   - DEUCALION_SEED replaces the fixed seeds of test/testkit/testseed.
//   - DEUCALION_CRASH_POINTS lists the failpoints to choose from (all by default).
//   - DEUCALION_RACE=1 runs the nodes with the race detector.
package crash
