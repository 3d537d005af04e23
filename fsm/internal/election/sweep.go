// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"math"
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

// A family decides when one of its samples arrives. Once all replicas have stopped sending it, only
// a sweep can store what it still holds, such as the stale markers of the last surviving replica.

// sweepPeriod is the time between sweeps, in milliseconds of the newest timestamp in the state.
const sweepPeriod = 15_000

// termLifetime is how long a past term is kept. Prometheus buffers about two hours of samples.
const termLifetime = 2 * 3600_000

// settled is the value of family.idle once nothing is left to decide.
const settled = math.MaxUint8

func period(clock int64) uint32 { return uint32(max(clock, 0) / sweepPeriod) }

// IsSweepDue reports whether Sweep must be called after the newest timestamp in the state has
// advanced from before to after.
func IsSweepDue(before, after int64) bool { return period(before) != period(after) }

// Sweep lets the idle families decide, and forgets obsolete state. It passes the released samples of
// each family to store, and stops at the first error.
func (t *Tracker) Sweep(clock int64, store func([]Release) error) error {
	for _, f := range t.families {
		if f.idle == settled || len(f.members) == 0 {
			continue
		}
		f.sweep(period(clock), t.begin())
		if released := t.finish(); len(released) > 0 {
			if err := store(released); err != nil {
				return err
			}
		}
		if len(f.members) > 1 || f.idle == settled {
			t.removeUnstored(f)
		}
	}
	t.Compact()
	return nil
}

func (f *family) sweep(now uint32, e *effects) {
	// After an outage of the cluster, the clock jumps before the senders have resumed. A family is
	// therefore idle only from the second sweep on. The first and the last period count in part.
	f.idle = min(f.idle+1, 2)
	if silence := int64(int32(now-f.touched)-1) * sweepPeriod; f.idle == 2 && silence >= f.patience() {
		at := f.momentAt(f.newest() + silence)
		at.giveUp += f.interval() // Prometheus delays the stale markers of a removed target.
		f.advance(&at, e)
		if silence >= at.giveUp+f.patience() {
			for _, m := range f.members {
				f.adopt(m, at.now, e)
			}
			f.idle = settled
		}
	}
	for i := len(f.replicas) - 1; i >= 0; i-- {
		if r := &f.replicas[i]; r.id != f.elected && r.heard()+f.patience()+forgetDelay < f.to {
			f.removeReplica(r.id, e)
		}
	}
	if terms := f.pastTerms(); len(terms) > 0 && terms[0].to+termLifetime < f.to {
		f.setTerms(terms[1:], e)
	}
}

// removeUnstored removes the members that have no stored sample and are no longer being sent.
func (t *Tracker) removeUnstored(f *family) {
	recent := storage.NoTime
	if f.to != storage.NoTime {
		recent = f.to - f.patience() - forgetDelay
	}
	for i := len(f.members) - 1; i >= 0; i-- {
		m := f.members[i]
		if m.ID == 0 && (f.idle == settled || !slices.ContainsFunc(m.held, func(h heldSample) bool { return h.t > recent })) {
			t.Remove(m)
		}
	}
}
