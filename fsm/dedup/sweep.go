// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
)

// A family decides when one of its samples arrives. Once all replicas have stopped sending it, only
// a sweep can store what it still holds, such as the stale markers of the last surviving replica.

// sweepPeriod is the time between sweeps, in milliseconds of the newest timestamp in the state.
const sweepPeriod = 15_000

// idleSweeps is the number of sweeps without a sample after which a family is idle. One is not
// enough, because after an outage of the cluster the clock jumps before the senders have resumed.
const idleSweeps = 2

// settled is the value of family.idle once nothing is left to decide.
const settled = math.MaxUint8

func period(clock int64) uint32 { return uint32(max(clock, 0) / sweepPeriod) }

// IsSweepDue reports whether Sweep must be called after the newest timestamp in the state has
// advanced from before to after.
func IsSweepDue(before, after int64) bool { return period(before) != period(after) }

// Sweep lets the idle families decide, and forgets obsolete state. It passes the released samples
// of each family to store, and stops at the first error.
func (t *Tracker) Sweep(clock int64, store func([]Release) error) error {
	for _, l := range t.families {
		f := l.family
		if l.steady.size > 0 && l.sweepSteady(period(clock), &t.effects) {
			continue
		}
		if f.idle == settled || len(f.members) == 0 {
			continue
		}
		f.leaveSteady(t.begin())
		f.sweep(period(clock), &t.effects)
		if released := t.finish(); len(released) > 0 {
			if err := store(released); err != nil {
				return err
			}
		}
		if len(f.members) > 1 || f.idle == settled {
			t.removeUnstored(f)
		}
	}
	t.finish()
	t.Compact()
	return nil
}

// sweepSteady sweeps a steady family and returns true, unless that requires the general form.
func (l listed) sweepSteady(now uint32, e *effects) bool {
	p := l.steady
	timeout := failoverTimeout(int64(p.every))
	idle := p.idle > 0 && silenceSince(p.touched, now) >= timeout
	forgetsStandby := p.standbyID != 0 && p.standby.isForgotten(p.storedTo, timeout)
	if idle || forgetsStandby {
		return false
	}
	if p.idle = min(p.idle+1, idleSweeps); p.hasEpochs {
		l.expireEpoch(p.storedTo, e)
		p.hasEpochs = l.epochs != nil
	}
	return true
}

// silenceSince returns the time between two sweep periods, both of which count only in part.
func silenceSince(touched, now uint32) int64 { return int64(int32(now-touched)-1) * sweepPeriod }

// isForgotten reports whether a standby has been silent for too long before storedTo.
func (c *cadence) isForgotten(storedTo, timeout int64) bool {
	return c.lastSeen()+timeout+forgetDelay < storedTo
}

func (f *family) sweep(now uint32, e *effects) {
	f.idle = min(f.idle+1, idleSweeps)
	if silence := silenceSince(f.touched, now); f.idle == idleSweeps && silence >= f.timeout() {
		c := f.contextAt(f.newest()+silence, e)
		c.maxWait += f.interval() // Prometheus delays the stale markers of a removed target.
		f.advance(&c, e)
		if silence >= c.maxWait+f.timeout() {
			for _, m := range f.members {
				f.fallBack(m, c.now, e)
			}
			f.idle = settled
		}
	}
	for i := len(f.replicas) - 1; i >= 0; i-- {
		if r := &f.replicas[i]; r.id != f.elected && r.isForgotten(f.storedTo, f.timeout()) {
			f.removeReplica(r.id, e)
		}
	}
	f.expireEpoch(f.storedTo, e)
}

// removeUnstored removes the members that have no stored sample and are no longer being sent.
func (t *Tracker) removeUnstored(f *family) {
	recent := storage.NoTime
	if f.storedTo != storage.NoTime {
		recent = f.storedTo - f.timeout() - forgetDelay
	}
	isRecent := func(h heldSample) bool { return h.t > recent }
	for i := len(f.members) - 1; i >= 0; i-- {
		m := f.members[i]
		if m.ID == 0 && (f.idle == settled || !slices.ContainsFunc(m.held, isRecent)) {
			t.Remove(m)
		}
	}
}

// RemoveEmptied removes the matching members that have neither a stored nor a held sample. A sweep
// would do so too, but only if the newest timestamp advances.
func (t *Tracker) RemoveEmptied(matches func(labels.Labels) bool) {
	var view familyView
	for _, f := range t.families {
		for i := len(f.members) - 1; i >= 0; i-- {
			m := f.members[i]
			if m.ID == 0 && len(view.ofMember(m).held) == 0 && matches(m.Labels) {
				t.Remove(m)
			}
		}
	}
	t.Compact()
}
