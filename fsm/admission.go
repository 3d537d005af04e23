// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/table"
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
//   - If the series already has a sample at that timestamp, the first write wins. The same value is
//     accepted without effect, which makes retries harmless, and a different value is rejected.
//   - A sample that is newer than all others of its series is accepted.
//   - Any other sample is out of order, and is accepted only if there is an out-of-order window.
//
// effect reports whether the sample must be stored. For a new series, ref is nil and lastT is
// storage.NoTime.
func (f *FSM) admit(ref *storage.Ref, ls labels.Labels, lastT int64, x storage.Sample) (r Reason, effect bool, err error) {
	switch {
	case x.T < f.minValidTime:
		return TooOld, false, nil
	case x.T > max(lastT, f.storedTo): // No stored sample can have this timestamp.
		return Accepted, true, nil
	}
	old, found, err := f.store.Lookup(ref, ls, x.T)
	switch {
	case err != nil:
		return Invalid, false, err
	case found && old.Same(x):
		return Accepted, false, nil
	case found:
		return Duplicate, false, nil
	}
	if x.T <= lastT && f.settings.Load().OutOfOrderWindow == 0 {
		return OutOfOrder, false, nil
	}
	return Accepted, true, nil
}

func kindOf(x storage.Sample) table.Kind {
	switch {
	case x.H != nil:
		return table.Histogram
	case x.FH != nil:
		return table.FloatHistogram
	default:
		return table.Float
	}
}

// typedStaleMarker converts a float stale marker to the sample type k of its series. It returns
// other samples unchanged.
func typedStaleMarker(x storage.Sample, k table.Kind) storage.Sample {
	if x.H != nil || x.FH != nil || !value.IsStaleNaN(x.V) {
		return x
	}
	switch k {
	case table.Histogram:
		return storage.Sample{ST: x.ST, T: x.T, H: &histogram.Histogram{Sum: x.V}}
	case table.FloatHistogram:
		return storage.Sample{ST: x.ST, T: x.T, FH: &histogram.FloatHistogram{Sum: x.V}}
	default:
		return x
	}
}

// A sample is admitted by how it lies to the newest one of its series, and to the newest one of all. Clocks that were hours ahead and are set right
// would leave nothing to be admitted for hours. So the leader lets the log know.

// stamps are the times that nodes give to samples.
type stamps struct{ stampedTo atomic.Int64 }

// StampedTo is the newest time that nodes have given to samples by their own clocks, as far as this node knows: 0 if there is none. Goroutine-safe.
func (s *stamps) StampedTo() int64 { return s.stampedTo.Load() }

// trackLocalTimestamps advances stampedTo past the samples of a scrape or rule evaluation.
func (s *stamps) trackLocalTimestamps(e *entry.Append) {
	t := e.Claim.Slot.At
	if e.Claim.Owner != "" {
		for _, samples := range []*entry.Samples{&e.Known, &e.Fresh} {
			for _, x := range samples.All() {
				t = max(t, x.T)
			}
		}
	}
	if t > s.stampedTo.Load() {
		s.stampedTo.Store(t)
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
	f.storedTo = max(f.storedTo, f.maxT.Load())
	f.maxT.Store(min(f.maxT.Load(), t))
	f.table.Load().LowerTimes(t)
	if err := f.lowerCutoff(index, t-minHorizon); err != nil {
		return err
	}
	f.minValidTime = f.lowestValidTime()
	f.stampedTo.Store(min(f.stampedTo.Load(), t))
	return nil
}
