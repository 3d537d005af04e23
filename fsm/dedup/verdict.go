// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"iter"

	"github.com/deucaliondb/deucalion/storage"
)

// Release is a sample that the caller must store as the newest one of its series.
type Release struct {
	Member *Member
	storage.Sample
	From Replica // The replica that sent it.
	// Before and After are the values of Member.Source around the sample.
	Before, After Replica
}

// Verdict says what to do with an observed sample that is not among the released ones.
type Verdict uint8

const (
	// Standby means that the sample is a copy. It may still be released if its replica takes over.
	Standby Verdict = iota
	// Deferred means that the sample is from the elected replica and will normally be released.
	Deferred
	// Admit means that the sample is a retry or out of order, and the normal rules apply.
	Admit
	// FinishScrape means that the sample is the rest of a stored scrape. Only the change of replica
	// has made it out of order, so it must be stored even without an out-of-order window.
	FinishScrape
	// FillGap means that the sample is a copy unless the stored series has a gap around it.
	FillGap
)

// The caller needs the following methods to carry out a verdict. They describe m as of the last
// call of Observe for its family.

// Interval returns the scrape interval of the series in milliseconds, or a guess.
func (m *Member) Interval() int64 { return m.family.interval() }

// WasElectedAt reports whether a replica was elected for the timestamp t.
func (m *Member) WasElectedAt(by Replica, t int64) bool { return m.family.electedAt(t) == by }

// Conflicting yields the series that must not have samples at the same time as m: the other state
// of an alert, and other spellings of a bound.
func (m *Member) Conflicting() iter.Seq[*Member] {
	return func(yield func(*Member) bool) {
		for _, other := range m.family.members {
			if m.conflictsWith(other) && !yield(other) {
				return
			}
		}
	}
}

// MayFillWithoutWindow reports whether a sample at t may fill a gap without an out-of-order window.
// It must be so recent that the ordinary lag of a queue explains it. Gaps are filled series by
// series, which could store part of a histogram, and the results of rules may come from a replica
// that lacks data.
func (m *Member) MayFillWithoutWindow(t int64) bool {
	f := m.family
	standalone := !f.joinable && len(f.members) == 1
	recent := t+f.interval()+holdDelay >= f.storedTo
	return standalone && recent && m.kind != recordedKind
}

// HasLowerReplica reports whether a replica with a lower number than by also sends the series.
// This distinguishes the replicas of a pair in the same way for all series.
func (m *Member) HasLowerReplica(by Replica) bool {
	if m.family.isSteady() {
		return m.slot.HasLowerReplica(by)
	}
	for i := range m.family.replicas {
		if m.family.replicas[i].id < by {
			return true
		}
	}
	return false
}
