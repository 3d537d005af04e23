// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
)

// minHorizon is how far a sample may lag behind the newest sample of any series, even without an
// out-of-order window. It matches Prometheus, whose head accepts samples up to half a block range
// (one hour) before its newest one.
const minHorizon = int64(time.Hour / time.Millisecond)

// horizon returns the lowest timestamp that is admitted. Older samples are rejected as TooOld.
func horizon(maxT, cutoff int64, window time.Duration) int64 {
	if maxT == storage.NoTime {
		return cutoff
	}
	behind := max(window.Milliseconds(), minHorizon)
	if maxT < storage.NoTime+behind { // The subtraction would overflow.
		return cutoff
	}
	return max(cutoff, maxT-behind)
}

// admit decides whether to accept a sample. The first rule that matches applies:
//
//   - A sample below minValidTime is rejected as too old.
//   - An out-of-order sample that the retention policy may have removed is accepted without effect,
//     because it is no longer known whether the series had a sample at that timestamp.
//   - If the series already has a sample at that timestamp, the first write wins. The same value is
//     accepted without effect, which makes retries harmless, and a different value is rejected.
//   - A sample that is newer than all others of its series is accepted.
//   - Any other sample is out of order, and is accepted only if there is an out-of-order window.
//
// effect reports whether the sample must be stored. For a new series, ref is nil and lastT is
// storage.NoTime.
func (f *FSM) admit(gap *storage.Gap, ref *storage.Ref, ls labels.Labels, lastT int64, x storage.Sample) (r Reason, effect bool, err error) {
	switch {
	case x.T < f.replicated.minValidTime:
		return TooOld, false, nil
	case x.T > max(lastT, f.replicated.storedTo): // No stored sample can have this timestamp.
		return Accepted, true, nil
	case f.replicated.store.Expiry().Removable().Hides(ls, x.T):
		return Accepted, false, nil
	}
	old, found, err := f.replicated.store.LookupWith(gap, ref, ls, x.T)
	switch {
	case err != nil:
		return Invalid, false, err
	case found && old.Same(x):
		return Accepted, false, nil
	case found:
		return Duplicate, false, nil
	}
	if x.T <= lastT && f.replicated.settings.Load().OutOfOrderWindow == 0 {
		return OutOfOrder, false, nil
	}
	return Accepted, true, nil
}

// lowestValidTime returns the lowest timestamp that this node's state admits. On a node that is
// behind the log, the actual limit may be higher, or lower after a change of settings.
func (f *FSM) lowestValidTime() int64 {
	return horizon(f.replicated.maxT.Load(), f.replicated.store.Cutoff(), f.replicated.settings.Load().OutOfOrderWindow)
}
