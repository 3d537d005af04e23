// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"cmp"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// Inherit adds the state that a series had under the rule of package pairs to its new member.
//
// The level may change in the middle of a scrape or of a failover, so the members of a family can
// disagree. The replica of the most advanced member is elected, with a term that begins early
// enough for the other members to catch up.
func (t *Tracker) Inherit(m *Member, p *pairs.Pair, clock int64) {
	f, e := m.family, t.begin()
	defer t.finish()
	fits := func(id pairs.Replica) bool { return f.replica(id) != nil || len(f.replicas) < maxReplicas }
	holder, first := cmp.Or(p.Holder, p.Newest, p.Last), f.elected == 0
	m.by, m.trust = p.Holder, 1
	if fits(holder) {
		h := heldSample{t: m.lastT, by: holder, quality: sound}
		if p.Holder == 0 {
			h.quality, h.stale = lost, true
		}
		f.hear(&h, clock, e)
		if m.lastT > f.to {
			f.elected = holder
		}
	}
	if p.Spare.By != 0 && fits(p.Spare.By) {
		h := m.describe(p.Spare.Sample, p.Spare.By)
		f.hear(&h, clock, e)
		f.replica(h.by).overlaps = true
		// The old rule also uses a spare to remember the time of a stored sample, without a value.
		// A spare is a copy unless the old rule would use it to fill a gap.
		if h.t > m.lastT && (h.stale || 2*(h.t-m.lastT) >= int64(p.Every) || p.Spare.By == holder) {
			m.hold(h, e)
		}
	}
	switch {
	case m.lastT == storage.NoTime:
	case p.Spare.By == 0 && p.Last == holder && (first || p.Alone < f.cut):
		f.cut = min(p.Alone, m.lastT-1) // A lone sender keeps its right to send out of order.
	case first || p.Holder != 0 && m.lastT <= f.cut:
		f.cut = m.lastT - 1
	}
	f.to, f.since = max(f.to, m.lastT), max(f.since, min(p.Since, m.lastT))
	f.every, f.down, f.touched = cmp.Or(p.Every, f.every), f.down && p.Holder == 0, period(clock)
}

// storeOwed stores the held samples of m before t that belong to scrapes which are already stored.
// Only inherited state has such samples.
func (f *family) storeOwed(m *Member, t int64, e *effects) {
	m.discardIf(func(h *heldSample) bool {
		owed := m.lastT < h.t && h.t < t && h.t <= f.to && f.ownerAt(h.t) == h.by
		if owed {
			m.store(*h, e)
		}
		return owed
	}, e)
}
