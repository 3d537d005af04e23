// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package request serves writes and linearizable reads on any node.
//
// Path admits an entry, forwards it to the leader and hands it to Raft there. It also runs the read
// index protocol. Progress derives this node's staleness from the same rounds.
//
// Invariants:
//
//   - A proposal succeeds only after the leader has applied the entry. A read index therefore covers
//     every acknowledged write.
//   - The leader checks each entry before Raft gets it, because an entry that the FSM cannot apply
//     would stop every node, again after each restart.
//   - No entry is proposed above the cluster's log format level.
//   - The bytes in flight are bounded. An entry counts until Raft is done with it, even if its caller
//     has given up.
//   - After ErrOverloaded or ErrDiskFull, the entry was not proposed. After ErrNoLeader, it may be in
//     the log.
//   - A read index is confirmed by a quorum of the voters after the read began. No lease or clock
//     takes part.
package request
