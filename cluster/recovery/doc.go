// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package recovery implements forced recovery, like etcd's --force-new-cluster: after a quorum of
// disks is lost, it turns one surviving data directory into a single-node cluster.
//
//  1. The whole log is applied, as at startup. Its last entries may never have been committed. They
//     are kept, because no node can tell anymore, and an acknowledged entry must not be lost.
//     Corrupt snapshots and logs are salvaged; see DataDir.Replay.
//  2. The state gets a new cluster ID, so that the old members cannot reclaim the node; see
//     gossip.RecoveredID.
//  3. A snapshot is published whose configuration contains only this node. Its index is past the
//     end of the log, so it supersedes the log. The snapshot's rename is the atomic commit point of
//     the recovery.
//  4. The old log, snapshots and live blocks are moved to <Dir>/before-recovery-<time>.
//
// hashicorp/raft's RecoverCluster is similar, but it would keep the cluster ID and give the
// snapshot an index that the FSM has not applied.
//
// An operator starts a forced recovery on a stopped node with "deucalion recover", and it can lose
// acknowledged writes. While a quorum is intact, nodes repair themselves without loss: see package
// cluster/rejoin for lost or corrupt Raft state, and cluster/snapshotstore/rebuild.go for a
// disk that is too full to catch up.
//
// # What a salvage loses
//
// A salvage combines the readable parts of both Raft snapshots and the log, including the files
// that the node has moved aside as *.damaged. It fills the gaps from the other intact blocks in
// live/, leftover/, imports/ and snapshots-raft/, and applies the deletes that the directory
// records.
//
// Nothing is lost if the log reaches back to an intact snapshot, or to the creation of the cluster.
// Otherwise the loss depends on which file is corrupt in both snapshots:
//
//   - A block: its corrupt chunks are lost, or the whole block if no copy of its index is intact.
//   - The memtable file: the unflushed samples that are older than the log are lost.
//   - The state file: most samples after the newest snapshot are lost, because the log refers to
//     their series by ID. So is all other replicated state, such as the pushed configuration and
//     the stored rule groups.
//   - Both copies of a label segment: the unflushed and later samples of the series in the corrupt
//     part are lost, and so is most other replicated state.
//
// Salvaged data can differ from the original. A range that is rebuilt from the log may include
// samples that were rejected as out of order, or dropped as HA duplicates. If a snapshot has lost
// its manifest, its memtable and state files are used without verification.
//
// A file copy of a running node is salvaged in the same way. If such a copy is started instead, a
// single node exits and keeps its blocks, and a member of a cluster waits for its peers to repair
// it. Neither can detect that only the end of the log is missing.
package recovery
