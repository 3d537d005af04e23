// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"

	"github.com/deucaliondb/deucalion/storage"
)

// Inherit adds the state that a series had under the rule of pairs_pair.go to its new member.
//
// The level may change in the middle of a scrape or of a failover, so the members of a family can
// disagree. The replica of the most advanced member is elected, with an epoch that begins early
// enough for the other members to catch up.
func (t *Tracker) Inherit(m *Member, p *Pair, clock int64) {
	f, e := m.family, t.begin()
	defer t.finish()
	fits := func(id Replica) bool { return f.replica(id) != nil || len(f.replicas) < maxReplicas }
	elected, first := cmp.Or(p.Holder, p.Newest, p.Last), f.elected == 0
	m.source, m.presence = p.Holder, present
	if fits(elected) {
		h := heldSample{t: m.lastT, by: elected, quality: healthy}
		if p.Holder == 0 {
			h.quality, h.stale = down, true
		}
		f.recordArrival(&h, clock, e)
		if m.lastT > f.storedTo {
			f.elected = elected
		}
	}
	if p.Spare.By != 0 && fits(p.Spare.By) {
		h := m.describe(p.Spare.Sample, p.Spare.By)
		f.recordArrival(&h, clock, e)
		f.replica(h.by).overlaps = true
		// That rule also uses the standby sample to remember the time of a stored sample, without a
		// value. A newer one is a copy unless the rule would use it to fill a gap.
		mayFillGap := h.stale || 2*(h.t-m.lastT) >= int64(p.Every) || p.Spare.By == elected
		if h.t > m.lastT && mayFillGap {
			m.hold(h, e)
		}
	}
	loneSender := p.Spare.By == 0 && p.Last == elected
	switch {
	case m.lastT == storage.NoTime:
	case loneSender && (first || p.Alone < f.epochStart):
		f.epochStart = min(p.Alone, m.lastT-1) // A lone sender keeps its right to send out of order.
	case first || p.Holder != 0 && m.lastT <= f.epochStart:
		f.epochStart = m.lastT - 1
	}
	f.storedTo, f.gaplessSince = max(f.storedTo, m.lastT), max(f.gaplessSince, min(p.Since, m.lastT))
	f.every, f.down, f.touched = cmp.Or(p.Every, f.every), f.down && p.Holder == 0, period(clock)
}

// storeInherited stores the held samples of m before t that belong to scrapes which are already
// stored. Only inherited state has such samples.
func (f *family) storeInherited(m *Member, t int64, e *effects) {
	m.discardIf(func(h *heldSample) bool {
		belongs := m.lastT < h.t && h.t < t && h.t <= f.storedTo && f.electedAt(h.t) == h.by
		if belongs {
			m.store(*h, e)
		}
		return belongs
	}, e)
}
