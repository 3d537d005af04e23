// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
)

func (i *Island) status() protocol.IslandStatus {
	status := protocol.IslandStatus{Unopened: i.unopened.Load()}
	node := i.observeNode(time.Now())
	status.Since = node.Island.Since
	status.Covers = node.Covers()
	if s := i.store.Load(); s != nil {
		status.Store, status.Newest = true, s.newest()
		status.FailedScrapes, status.MergeSteps = s.failedScrapes.Load(), i.mergeProgress.steps()
		if oldest, newest := s.db.Bounds(); oldest <= newest {
			status.Oldest = time.UnixMilli(max(oldest, 0))
		}
		if from := s.db.MergedFrom(); from != localdb.NothingMerged {
			status.MergedFrom = time.UnixMilli(from)
		}
		if status.HasRejoined() {
			r, _ := i.currentRecord() // The leader reports a record that cannot be decoded.
			status.Changed = s.changes.lastChange(i.opts.FSM, &s.db.Writers, r.Outages)
		}
	}
	return status
}

// peer is a live member and its last known status, which may be stale.
type peer struct {
	id string
	protocol.IslandStatus
}

// peersWhere returns the members whose status matches, starting with the fewest failed scrapes.
// Where the samples of several islands are equally good, the first island wins.
func peersWhere(members []cluster.Member, matches func(protocol.IslandStatus) bool) (peers []peer) {
	for _, m := range members {
		status, known := protocol.IslandAttr.Get(m).LastKnown()
		if known && matches(status) {
			peers = append(peers, peer{m.ID, status})
		}
	}
	slices.SortStableFunc(peers, func(a, b peer) int { return cmp.Compare(a.FailedScrapes, b.FailedScrapes) })
	return peers
}
