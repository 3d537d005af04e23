// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

// A replica reads a counter later than the timestamp of its scrape says. After a takeover, the next
// value can therefore be lower than the stored one, which rate would take for a reset. Values are
// never adjusted, so such a scrape is skipped.

// CounterHorizon returns how far apart the samples of two replicas can be and still be compared to
// keep a counter from going back. Two replicas can also disagree permanently, so it is limited.
func CounterHorizon(every int64) int64 { return max(4*every, 60_000) + jitter }

// causesFalseReset reports whether s must be skipped, because a counter in it is below its stored
// value.
func (f *family) causesFalseReset(s scrape, e *effects) bool {
	if s.t > f.storedTo+CounterHorizon(int64(f.every)) {
		return false
	}
	anyOverlap := slices.ContainsFunc(f.replicas, func(r replica) bool { return r.overlaps })
	renamedSender := !anyOverlap || e.strict && f.succeedsLoneSender(s.by)
	wouldLeaveLookback := s.t+int64(f.every) > f.storedTo+lookback
	return slices.ContainsFunc(f.members, func(m *Member) bool {
		h := m.sampleOf(s)
		switch {
		case h == nil || !m.goesBack(h):
			return false
		case m.kind == counterKind || isCounterHistogram(h.full):
			return true
		// The series only looks like a counter. If it is a gauge, skipping loses a valid sample.
		case renamedSender:
			return false
		case wouldLeaveLookback:
			// The series would vanish from queries. Only a false reset of a large sum is worse.
			return h.v > m.lastV*0.999
		}
		return true
	})
}

// succeedsLoneSender reports whether a replica has appeared only after the last stored scrape,
// whose sender was alone.
func (f *family) succeedsLoneSender(by Replica) bool {
	alive := 0
	for i := range f.replicas {
		if r := &f.replicas[i]; r.id != by && f.isAlive(r, f.storedTo) {
			alive++
		}
	}
	return alive <= 1 && !f.replica(by).overlaps
}

// goesBack reports whether storing h would look like a counter reset that its replica has not seen.
// A fall to half or less is a true reset, which the offset between two replicas cannot explain.
func (m *Member) goesBack(h *heldSample) bool {
	fallsSlightly := !h.stale && h.v < m.lastV && h.v > m.lastV/2
	isCounter := m.isMonotone() || isCounterHistogram(h.full)
	showsReset := func(x heldSample) bool { return x.by == h.by && x.t <= h.t && x.fell }
	return fallsSlightly && isCounter && !slices.ContainsFunc(m.held, showsReset)
}

// MayBeCounter reports whether x, a sample of the series, should not go back. Unlike isMonotone, it
// includes a young series of a histogram or summary that has not fallen yet.
func (m *Member) MayBeCounter(x storage.Sample) bool {
	if x.H != nil || x.FH != nil {
		return isCounterHistogram(&x)
	}
	return m.isMonotone() || m.sinceFall == monotoneSamples && len(m.family.members) > 1
}
