// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
)

const spaceRequestInterval = 2 * time.Second

// spaceRequester computes protocol.SpaceRequestAttr. Safe for concurrent use.
type spaceRequester struct {
	fsm              *fsm.FSM
	disk             *disk.Monitor
	reclaimer        *reclaimer
	raft             *raftnode.Raft
	peers            *peers.Table
	log              *Log
	dir              string
	minFree, segment int64

	mu               sync.Mutex // Protects the fields below.
	measured         time.Time
	previous, latest *protocol.SpaceRequest // Nil if there was enough space.
}

// request returns the more modest of the last two measurements, because files that are being deleted
// count as neither blocks nor free space.
func (r *spaceRequester) request() (protocol.SpaceRequest, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.measured) >= spaceRequestInterval {
		r.previous, r.latest, r.measured = r.latest, r.measure(), time.Now()
	}
	switch {
	case r.previous == nil, r.latest == nil:
		return protocol.SpaceRequest{}, false
	case r.previous.MaxBytes > r.latest.MaxBytes:
		return *r.previous, true
	}
	return *r.latest, true
}

func (r *spaceRequester) measure() *protocol.SpaceRequest {
	if r.minFree <= 0 || r.disk.Free() >= blockspace.WantedFree(r.minFree, r.segment) {
		return nil
	}
	store, low := r.fsm.Storage(), r.disk.Level() != disk.OK
	budget := store.DiskBudget()
	if !low && budget.Headroom() > 0 { // The next flush fits, if necessary in place of the cache.
		return nil
	}
	agreed := r.agreedMinFree()
	if agreed <= 0 {
		return nil
	}
	// In this order, a block that is dropped meanwhile counts twice rather than not at all.
	var request protocol.SpaceRequest
	index, finished := r.fsm.FinishedPurge()
	if finished {
		request.Purged = index
	}
	d := blockspace.Measurement{Blocks: store.BlocksSize(), MinFree: agreed, Segment: r.segment, Low: low}
	soonFree := r.reclaimer.pins().Bytes + budget.Reserved() + r.log.excess(r.log.segments()).Bytes()
	d.Free = r.minFree + budget.Spare() + soonFree

	var asks, exceeded bool
	request.MaxBytes, asks = d.MaxBytes()
	request.Cutoff, exceeded = store.CutoffForSize(request.MaxBytes)
	if !asks || !exceeded {
		return nil
	}
	request.BlockEnds = blockspace.EndsOf(store.BlockMetas(), store.Cutoff())
	request.LinkedBy = r.reclaimer.usage.list().LinkedBy(store.BlockMetas(), request.Cutoff)
	request.AboveMinFree = low && agreed < r.minFree && r.disk.Free() >= agreed
	return &request
}

func (r *spaceRequester) agreedMinFree() int64 {
	var others []int64
	ids := r.raft.OtherVoters()
	for _, id := range ids {
		report, responds := r.peers.Within(id, raftnode.RestartGrace)
		minFree, reported := protocol.MinFreeAttr.Get(report).LastKnown()
		if responds && reported {
			others = append(others, minFree)
		}
	}
	return blockspace.AgreedMinFree(r.minFree, others, len(ids)+1)
}
