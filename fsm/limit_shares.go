// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/fairshare"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// dimensionSlack is how far another limit must be ahead for the costs to be computed in its unit.
// Without it, two limits that are equally close would cause constant recounts.
const dimensionSlack = 0.02

// shareTracker keeps a ledger of the costs of the newest series of the table, and of the pending
// series of this node's batches. It holds no memory far below the limit.
type shareTracker struct {
	ledger  *fairshare.Ledger
	pending map[*reservation]struct{}

	// The state from which the ledger was computed.
	table     *seriestable.Table
	drops     uint64
	series    int64
	limit     SeriesLimit
	dimension dimension

	accounted       seriesSize // The series of the table that are in the ledger.
	firstID, lastID uint64     // The range of their IDs.
}

func (s *shareTracker) free() { *s = shareTracker{pending: s.pending} }

func (s *shareTracker) memoryBytes() int64 {
	if s.ledger == nil {
		return 0
	}
	return s.ledger.MemoryBytes()
}

// update adds the costs of the series that were added to t since the last call. It rebuilds the
// ledger if the old costs no longer apply. total includes the pending series.
func (s *shareTracker) update(t *seriestable.Table, l *SeriesLimit, total seriesSize) {
	drops := t.Drops()
	tableChanged := t != s.table || drops != s.drops
	limitChanged := l.Series != s.limit.Series || l.Bytes != s.limit.Bytes
	otherLimitIsCloser := l.usageOf(s.dimension, total) < l.usage(total)-dimensionSlack
	if tableChanged || limitChanged || otherLimitIsCloser {
		*s = shareTracker{
			ledger: fairshare.NewLedger(), pending: s.pending,
			table: t, drops: drops, limit: *l, dimension: l.closest(total), firstID: math.MaxUint64,
		}
		for r := range s.pending {
			for _, c := range r.costs {
				s.ledger.Add(c)
			}
		}
	}
	if n := t.N.Load(); n != s.series {
		s.series = n
		// Series beyond the highest ceiling need no costs, because nothing is admitted there.
		usage := min(l.usageOf(s.dimension, seriesSize{n, t.Bytes.Load()}), fairshare.Report.Ceiling())
		s.accountNewest(usage - fairshare.AccountingThreshold)
	}
}

// accountNewest adds the newest series of the table to the ledger until they add up to the given
// fraction of the limit.
func (s *shareTracker) accountNewest(fraction float64) {
	var added []*seriestable.Series
	for x := range s.table.Newest(s.lastID) {
		if s.limit.usageOf(s.dimension, s.accounted) >= fraction {
			break
		}
		added = append(added, x)
		s.accounted = s.accounted.plus(sizeOf(x.Labels))
		s.firstID, s.lastID = min(s.firstID, x.ID), max(s.lastID, x.ID)
	}
	for _, x := range added { // The costs depend on firstID.
		s.ledger.Add(s.costOf(x.Labels))
	}
}

func (s *shareTracker) costOf(ls labels.Labels) fairshare.Cost {
	job := s.table.TenantOf(ls)
	established := s.table.TenantPredates(job, s.firstID)
	return fairshare.NewCost(ls, uint64(job), established, s.limit.usageOf(s.dimension, sizeOf(ls)))
}

func (s *shareTracker) reserve(r *reservation, c fairshare.Cost) {
	if s.pending == nil {
		s.pending = map[*reservation]struct{}{}
	}
	s.pending[r] = struct{}{}
	r.costs = append(r.costs, c)
	s.ledger.Add(c)
}

// cut is r.cut for a reservation that may have costs.
func (s *shareTracker) cut(r *reservation, size seriesSize) *reservation {
	part := r.cut(size)
	if len(part.costs) > 0 {
		s.pending[part] = struct{}{}
	}
	if len(r.costs) == 0 {
		delete(s.pending, r)
	}
	return part
}

func (s *shareTracker) release(r *reservation) {
	delete(s.pending, r)
	if s.ledger == nil {
		return
	}
	for _, c := range r.costs {
		s.ledger.Remove(c)
	}
}
