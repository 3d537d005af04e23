// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// MaxLocalTimestamp returns the newest timestamp that any node has assigned from its own clock, to
// a scrape or a rule evaluation, or 0 if there is none.
func (f *FSM) MaxLocalTimestamp() int64 { return f.replicated.stampedTo.Load() }

// trackLocalTimestamps advances stampedTo past the samples of a scrape or rule evaluation.
func (f *FSM) trackLocalTimestamps(e *entry.Append) {
	t := e.Claim.Slot.At
	if e.Claim.Owner != "" {
		for _, samples := range []*entry.Samples{&e.Known, &e.Fresh} {
			for _, x := range samples.All() {
				t = max(t, x.T)
			}
		}
	}
	if t > f.replicated.stampedTo.Load() {
		f.replicated.stampedTo.Store(t)
	}
}

// applyClockBack recovers from clocks that ran ahead and were then corrected.
//
// Admission compares a sample with the newest timestamp of its series and of all series. If those
// came from clocks that were hours ahead, all samples would be rejected for hours. The leader
// therefore proposes an entry that lowers these timestamps to the current time t. The samples after
// t stay stored, and storedTo ensures that admission still looks them up.
func (f *FSM) applyClockBack(index uint64, t int64) error {
	if t < 0 {
		return nil // No leader proposes a negative time, and subtracting from it could overflow.
	}
	f.replicated.storedTo = max(f.replicated.storedTo, f.replicated.maxT.Load())
	f.replicated.maxT.Store(min(f.replicated.maxT.Load(), t))
	f.replicated.table.Load().LowerTimes(t)
	f.lowerScrapeTimes(t)
	if f.forgottenTo() > t {
		f.setForgottenTo(t)
	}
	if err := f.lowerCutoff(index, t-minHorizon); err != nil {
		return err
	}
	f.replicated.minValidTime = f.lowestValidTime()
	f.replicated.stampedTo.Store(min(f.replicated.stampedTo.Load(), t))
	return nil
}
