// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/internal/fairshare"
	"github.com/deucaliondb/deucalion/fsm/table"
)

// dimensionSlack is how far another limit must be ahead for the charges to be computed in its unit.
// Without it, two limits that are equally close would cause constant recounts.
const dimensionSlack = 0.02

// shareTracker keeps a ledger in line with the newest series of the table, and with the pending
// series of this node's batches. It holds no memory while the limit is far.
type shareTracker struct {
	ledger  *fairshare.Ledger
	pending map[*reservation]struct{}

	// The state from which the ledger was computed.
	table     *table.Table
	drops     uint64
	series    int64
	limit     SeriesLimit
	dimension dimension

	charged         seriesSize // The series of the table that are in the ledger.
	firstID, lastID uint64     // The range of their IDs.
}

func (s *shareTracker) free() { *s = shareTracker{pending: s.pending} }

func (s *shareTracker) memoryBytes() int64 {
	if s.ledger == nil {
		return 0
	}
	return s.ledger.MemoryBytes()
}

// update charges the series that were added to t since the last call. It starts over if series were
// dropped or the limit has changed. total includes the pending series.
func (s *shareTracker) update(t *table.Table, l *SeriesLimit, total seriesSize) {
	level, closest := l.level(total)
	sameLimit := l.Series == s.limit.Series && l.LabelBytes == s.limit.LabelBytes && l.Bytes == s.limit.Bytes
	if drops := t.Drops(); t != s.table || drops != s.drops || !sameLimit || l.fraction(s.dimension, total) < level-dimensionSlack {
		*s = shareTracker{
			ledger: fairshare.NewLedger(), pending: s.pending,
			table: t, drops: drops, limit: *l, dimension: closest, firstID: math.MaxUint64,
		}
		for r := range s.pending {
			for _, c := range r.charges {
				s.ledger.Add(c)
			}
		}
	}
	if n := t.N.Load(); n != s.series {
		s.series = n
		// Series beyond the highest ceiling need no charges, because nothing is admitted there.
		level := min(l.fraction(s.dimension, seriesSize{n, t.Bytes.Load()}), fairshare.Report.Ceiling())
		s.chargeNewest(level - fairshare.ChargedFrom)
	}
}

// chargeNewest charges the newest series of the table until they add up to the given fraction of
// the limit.
func (s *shareTracker) chargeNewest(fraction float64) {
	var added []*table.Series
	for x := range s.table.Newest(s.lastID) {
		if s.limit.fraction(s.dimension, s.charged) >= fraction {
			break
		}
		added = append(added, x)
		s.charged = s.charged.plus(sizeOf(x.Labels))
		s.firstID, s.lastID = min(s.firstID, x.ID), max(s.lastID, x.ID)
	}
	for _, x := range added { // The charges depend on firstID.
		s.ledger.Add(s.charge(x.Labels))
	}
}

func (s *shareTracker) charge(ls labels.Labels) fairshare.Charge {
	tenant := s.table.TenantOf(ls)
	return fairshare.NewCharge(ls, uint64(tenant), s.table.TenantPredates(tenant, s.firstID), s.limit.fraction(s.dimension, sizeOf(ls)))
}

func (s *shareTracker) reserve(r *reservation, c fairshare.Charge) {
	if s.pending == nil {
		s.pending = map[*reservation]struct{}{}
	}
	s.pending[r] = struct{}{}
	r.charges = append(r.charges, c)
	s.ledger.Add(c)
}

// cut is r.cut for a reservation that may have charges.
func (s *shareTracker) cut(r *reservation, size seriesSize) *reservation {
	part := r.cut(size)
	if len(part.charges) > 0 {
		s.pending[part] = struct{}{}
	}
	if len(r.charges) == 0 {
		delete(s.pending, r)
	}
	return part
}

func (s *shareTracker) release(r *reservation) {
	delete(s.pending, r)
	if s.ledger == nil {
		return
	}
	for _, c := range r.charges {
		s.ledger.Remove(c)
	}
}
