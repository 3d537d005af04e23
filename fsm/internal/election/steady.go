// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/fsm/pairs"
)

// This file is the fast path for nearly all samples: the next regular float of a steady family. It
// has the same effect as Tracker.Observe, which TestSteadyPath checks. The time of either is mostly
// spent on cache misses, so a steady family keeps all that changes in two cache lines: a Slot for
// each series, and a pace. steady_switch.go converts between the two forms.

// Slot is the state of a series of a steady family. The caller keeps the slots in an array by series
// ID. The zero value is unused.
type Slot struct {
	pace  *pace // Nil unless the family is steady.
	next  *Slot // The slots of a family form a ring.
	id    uint64
	lastV float64
	// The held samples: the newest one of the standby, and the elected replica's if hasOwn is true.
	standbyT       int64
	standbyV, ownV float64
	trend
	hasOwn, ownFirst, standbyFell bool
}

// pace is the state of a steady family. The fields correspond to those of family.
type pace struct {
	to                   int64
	elected, standby     cadence
	electedID, standbyID pairs.Replica // standbyID is 0 if there is only one replica.
	every, touched       uint32
	size                 uint16 // Number of members, or 0 while the family is not steady.
	arrived              uint16 // Number of members that have the elected replica's next scrape.
	idle                 uint8
	aligned, hasTerms    bool
}

// Step is what the fast path has done with a sample.
type Step uint8

const (
	// Unsteady means that nothing was done. The caller must use Tracker.Observe.
	Unsteady Step = iota
	// HeldStandby and HeldDeferred are the verdicts Standby and Deferred without releases.
	HeldStandby
	HeldDeferred
	// Completed means that the sample has completed a scrape. The caller must call Release for the
	// slots of the whole family, and store the values.
	Completed
)

// Observe is like Tracker.Observe for a float without a start timestamp. s may be nil.
func (s *Slot) Observe(t int64, v float64, by pairs.Replica, clock, sentTo int64) Step {
	if s == nil || s.pace == nil || value.IsStaleNaN(v) || s.rate(s.lastV, v, s.pace.aligned) != sound {
		return Unsteady
	}
	p, step := s.pace, HeldStandby
	own, other := &p.standby, &p.elected
	switch by {
	case p.standbyID:
		if t <= s.standbyT || s.standbyT > p.to {
			return Unsteady
		}
	case p.electedID:
		if s.hasOwn || t <= p.to || p.arrived > 0 && t != p.elected.newest || p.leavesGap(t) {
			return Unsteady
		}
		own, other, step = other, own, HeldDeferred
	default:
		return Unsteady
	}
	// The sample may still turn out to be irregular, and must then have no effect.
	oldCadence, oldEvery, oldAligned := *own, p.every, p.aligned
	if t > own.newest {
		p.hear(own, other, t, max(clock, sentTo))
	}
	to, arrived, regular := p.to, p.arrived, true
	if step == HeldDeferred {
		if arrived++; arrived == p.size {
			to, arrived, step, regular = t, 0, Completed, !p.leavesGap(t) // The interval may have changed.
		}
	}
	now, patience := p.newest(), patienceFor(int64(p.every))
	hasStopped := now >= to+patience+int64(p.elected.lag) || arrived > 0 && now >= p.standby.heard()+patience
	if !regular || hasStopped {
		*own, p.every, p.aligned = oldCadence, oldEvery, oldAligned
		return Unsteady
	}
	p.to, p.arrived, p.touched, p.idle = to, arrived, period(clock), 0
	if step == HeldStandby {
		s.standbyT, s.standbyV, s.standbyFell, s.ownFirst = t, v, v < s.standbyV, s.hasOwn
	} else {
		s.ownV, s.hasOwn, s.ownFirst = v, true, false
	}
	return step
}

// Release returns the series ID and the value to store after the step Completed, and the next slot
// of the family. That is the first slot again once all have been released.
func (s *Slot) Release() (id uint64, v float64, next *Slot) {
	s.follow(s.lastV, s.ownV)
	s.lastV, s.hasOwn = s.ownV, false
	return s.id, s.ownV, s.next
}

// HasSenior is like Member.HasSenior. The family must be steady.
func (s *Slot) HasSenior(by pairs.Replica) bool {
	return s.pace.electedID < by || s.pace.standbyID != 0 && s.pace.standbyID < by
}

func (p *pace) newest() int64 { return max(p.elected.newest, p.standby.newest) }

func (p *pace) leavesGap(t int64) bool { return isGap(p.to, t, int64(p.every)) }

// hear is family.hear for the first sample of a new scrape of the replica r.
func (p *pace) hear(r, other *cadence, t, clock int64) {
	distance := clamp32(t - r.newest)
	r.advance(t, p.newest(), clock, p.every)
	p.every = r.learnInterval(p.every, distance)
	if p.standbyID != 0 {
		p.aligned, _ = r.isAligned(other, p.every, p.aligned)
	}
}

// Prefetch reads the state of the slots that are about to get a sample, and returns a meaningless
// number. A sample needs a chain of cache misses, but those of different series can overlap.
func Prefetch(slots []*Slot) (sum int64) {
	for _, s := range slots {
		if s != nil {
			sum += s.standbyT
		}
	}
	for _, s := range slots {
		if s != nil && s.pace != nil {
			sum += s.pace.to
		}
	}
	return sum
}
