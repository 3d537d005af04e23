// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package survivor implements forced recovery, like etcd's --force-new-cluster: after a quorum of
// disks is lost, it turns one surviving data directory into a single-node cluster.
//
//  1. The whole log is applied, as at startup. Its last entries may never have been committed. They
//     are kept, because no node can tell anymore, and an acknowledged entry must not be lost.
//     Corrupt snapshots and logs are salvaged; see DataDir.Replay.
//  2. The state gets a new cluster ID, so that the old members cannot reclaim the node; see
//     identity.Recovered.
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
// cluster/recovery for lost or corrupt Raft state, and package cluster/internal/disk/rebuild for a
// disk that is too full to catch up.
package survivor
