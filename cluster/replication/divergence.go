// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"encoding/binary"

	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

const (
	// divergedPrefix starts the leader's response to a follower whose state has diverged. It is
	// followed by an index up to which the two logs are known to match.
	divergedPrefix = "other log"

	// positionBytes is the size of the result of divergenceCheck.position.
	positionBytes = 4 * 8
)

// divergenceCheck detects a follower that has applied entries which are not in the leader's log.
//
// This happens when a majority of the nodes is rolled back to VM snapshots: the next leader lacks
// entries that another node has already applied. Raft truncates those entries from that node's log,
// but it cannot undo them in the FSM and would continue to apply on top of them.
//
// A follower therefore sends its log position with every read index request. If the leader does not
// recognize the position, the follower restarts without the diverged state, and does not vote until
// it has caught up with the leader. TestDisksGoBack covers this.
type divergenceCheck struct {
	fsm *fsm.FSM
	dir string // The data directory.
}

// position encodes this node's applied index and the newest term that it has applied.
func (d divergenceCheck) position() []byte {
	// Read the index first. A term that begins between the two reads does not contradict it.
	index, _ := d.fsm.Applied()
	newest := d.fsm.Terms().Newest()
	b := make([]byte, 0, positionBytes)
	for _, x := range []uint64{index, newest.Index, newest.Term, newest.Sum} {
		b = binary.BigEndian.AppendUint64(b, x)
	}
	return b
}

// matches reports whether another node's position is consistent with this node's log. If it is not,
// commonIndex is an index up to which the logs match.
func (d divergenceCheck) matches(position []byte) (ok bool, commonIndex uint64) {
	word := func(i int) uint64 { return binary.BigEndian.Uint64(position[8*i:]) }
	return d.fsm.Terms().Has(word(0), snapshot.Term{Index: word(1), Term: word(2), Sum: word(3)})
}

// discardAfter marks this node's state as diverged and makes the next start drop everything after
// commonIndex. It always returns an error.
func (d divergenceCheck) discardAfter(commonIndex uint64) error {
	if err := snapshotstore.DropAfter(d.dir, commonIndex); err != nil {
		return err // The next read index request detects the divergence again.
	}
	d.fsm.Diverged()
	return fsm.ErrDiverged
}
