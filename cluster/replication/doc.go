// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package replication serves writes and linearizable reads on any node.
//
// Path admits an entry, forwards it to the leader and hands it to Raft there. It also runs the read
// index protocol. Progress derives this node's staleness from the same rounds.
//
// Invariants:
//
//   - A proposal succeeds only after the leader has applied the entry. A read index therefore
//     covers every acknowledged write.
//   - The leader checks each proposal before Raft gets it, because an entry that the FSM cannot
//     apply would stop every node, again after each restart. Only the small, fixed entries of the
//     other components go to Raft directly: term entries, no-ops and removal records.
//   - No proposal is above the cluster's log format level.
//   - The bytes of the proposals in flight are bounded. An entry counts until Raft is done with it,
//     even if its caller has given up.
//   - A proposal is retried through elections, so its entry may be in the log more than once, or
//     although it has failed. Entries must therefore be idempotent.
//   - A read index is confirmed by a quorum of the voters after the read began. No lease or clock
//     takes part.
//
// Under load, expensive entries wait in front of the log (window.go): client writes, large scrapes,
// and scrapes with new series. Other scrapes, rule results and reads overtake them, and small
// writes overtake large ones. A scrape that times out while it waits is lost.
//
// An entry that advances on a slow link counts as progress (progress_transfers.go). It extends the
// timeouts of the writes behind it, and keeps the leader from being replaced.
//
// Scrapes and small periodic writes wait for the beat (fsm/entry/beat.go), unless they are large or
// have new series. A client's write is large from 2,000 samples. It does not wait either if it has
// OTLP deltas to convert, or if its node receives less than about two small writes per second.
// Package api/remotewrite starts their commit early once they use an eighth of
// --web.max-connections, or once writes hold a quarter of their memory limit.
package replication
