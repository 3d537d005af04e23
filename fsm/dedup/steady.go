// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"github.com/prometheus/prometheus/model/value"
)

// This file is the fast path for nearly all samples: the next regular float of a steady family. A
// family is steady while one or two healthy replicas deliver whole scrapes on time. The fast path
// has the same effect as Tracker.Observe, which TestSteadyPath checks. The time of either is mostly
// spent on cache misses, so a steady family keeps all that changes in two cache lines: a Slot for
// each series, and a steadyFamily. steady_switch.go converts between the two forms.

// Slot is the state of a series of a steady family. The caller keeps the slots in an array by
// series ID. The zero value is unused.
type Slot struct {
	steady *steadyFamily // Nil unless the family is steady.
	next   *Slot         // The slots of a family form a ring.
	id     uint64
	lastV  float64
	// The held samples: the newest one of the standby, and the elected replica's if hasOwn is true.
	standbyT       int64
	standbyV, ownV float64
	trend
	hasOwn, ownFirst, standbyFell bool
}

// steadyFamily is the state of a steady family. The fields correspond to those of family.
type steadyFamily struct {
	storedTo             int64
	elected, standby     cadence
	electedID, standbyID Replica // standbyID is 0 if there is only one replica.
	every, touched       uint32
	size                 uint16 // Number of members, or 0 while the family is not steady.
	arrived              uint16 // Number of members that have the elected replica's next scrape.
	idle                 uint8
	aligned, hasEpochs   bool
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
func (s *Slot) Observe(t int64, v float64, by Replica, clock, sentTo int64) Step {
	if s == nil || s.steady == nil {
		return Unsteady
	}
	if value.IsStaleNaN(v) || s.qualityOf(s.lastV, v, s.steady.aligned) != healthy {
		return Unsteady
	}
	p, step := s.steady, HeldStandby
	own, other := &p.standby, &p.elected
	switch by {
	case p.standbyID:
		if t <= s.standbyT || s.standbyT > p.storedTo {
			return Unsteady
		}
	case p.electedID:
		otherScrapeBegun := p.arrived > 0 && t != p.elected.newest
		if s.hasOwn || t <= p.storedTo || otherScrapeBegun || p.leavesGap(t) {
			return Unsteady
		}
		own, other, step = other, own, HeldDeferred
	default:
		return Unsteady
	}
	// The sample may still turn out to be irregular, and must then have no effect.
	oldCadence, oldEvery, oldAligned := *own, p.every, p.aligned
	if t > own.newest {
		p.recordArrival(own, other, t, max(clock, sentTo))
	}
	storedTo, arrived, regular := p.storedTo, p.arrived, true
	if step == HeldDeferred {
		if arrived++; arrived == p.size {
			storedTo, arrived, step = t, 0, Completed
			regular = !p.leavesGap(t) // The interval may have changed.
		}
	}
	now, timeout := p.newest(), failoverTimeout(int64(p.every))
	electedHasStopped := now >= storedTo+timeout+int64(p.elected.lag)
	holdsWithoutStandby := arrived > 0 && now >= p.standby.lastSeen()+timeout
	if !regular || electedHasStopped || holdsWithoutStandby {
		*own, p.every, p.aligned = oldCadence, oldEvery, oldAligned
		return Unsteady
	}
	p.storedTo, p.arrived, p.touched, p.idle = storedTo, arrived, period(clock), 0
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

// HasLowerReplica is like Member.HasLowerReplica. The family must be steady.
func (s *Slot) HasLowerReplica(by Replica) bool {
	return s.steady.electedID < by || s.steady.standbyID != 0 && s.steady.standbyID < by
}

func (p *steadyFamily) newest() int64 { return max(p.elected.newest, p.standby.newest) }

func (p *steadyFamily) leavesGap(t int64) bool { return isGap(p.storedTo, t, int64(p.every)) }

// recordArrival is family.recordArrival for the first sample of a new scrape of the replica r.
func (p *steadyFamily) recordArrival(r, other *cadence, t, clock int64) {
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
		if s != nil && s.steady != nil {
			sum += s.steady.storedTo
		}
	}
	return sum
}
