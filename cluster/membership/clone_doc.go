// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

// The code in clone*.go tells a copy of a data directory from a node that has moved.
//
// Both have the IDs of the original and know its peers. A clone would take the original's place at
// its next restart, and the two would share one vote. So each directory records where its node has
// run, and a node that finds another copy in its place writes a marker that prevents all further
// starts.
//
// A clone that started while its original was down can look exactly like a node that has moved, and
// the original like a retired machine. So the copy that has caught up with the cluster keeps its
// place, and the operator decides whether the other one should replace it.
//
// Before a node takes part in the cluster, it asks the other members for copies of itself. It
// writes the marker, the file "cloned", and exits in these cases:
//
//   - Another copy is running.
//   - Another copy has got further in the Raft log at another address, even if it is down now. This
//     also stops a copy that was taken before its node had stopped.
//   - The node has a new address and entirely new peers, while its cluster still runs at the old
//     addresses.
//
// A copy of a stopped node that starts before its original passes all three checks. It joins the
// cluster, and the original then exits. An older copy can pass too, if the other members have
// restarted since the original stopped, or are unreachable, or if the nodes run with
// --cluster.kubernetes. Only a new cluster key keeps every clone out.
