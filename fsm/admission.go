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

// minHorizon is how far behind the newest sample of all any sample may be,
// whatever the out-of-order window: as far as in Prometheus, whose head spans
// half a block more than its newest hour.
const minHorizon = int64(time.Hour / time.Millisecond)

// horizon returns the lowest timestamp that is admitted: what is older is too old.
func horizon(maxT, cutoff int64, window time.Duration) int64 {
	if maxT == storage.NoTime {
		return cutoff
	}
	behind := max(window.Milliseconds(), minHorizon)
	if maxT < storage.NoTime+behind { // the difference would wrap round
		return cutoff
	}
	return max(cutoff, maxT-behind)
}

// admit decides on one sample of a series:
//
//  1. below minValidTime: refused, too old;
//  2. its timestamp has a sample: accepted without effect if the value is the
//     same, so that a retry is harmless, else refused. The first write wins;
//  3. newer than all that was written to its series: accepted;
//  4. else out of order: accepted if there is a window.
//
// effect tells whether the sample is to be stored.
// ref is nil and lastT storage.NoTime for a new series.
func (f *FSM) admit(ref *storage.Ref, ls labels.Labels, lastT int64, x storage.Sample) (r Reason, effect bool, err error) {
	switch {
	case x.T < f.minValidTime:
		return TooOld, false, nil
	case x.T > max(lastT, f.storedTo): // nothing can be there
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

// typed gives a float stale marker the type of the series it ends.
func typed(x storage.Sample, k table.Kind) storage.Sample {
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

// stamped takes in the samples of a scrape or a rule.
func (s *stamps) stamped(e *entry.Append) {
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

// applyClockBack makes t the newest time of all that have a later one. What is stored up to the former stays where it is, and is looked up.
func (f *FSM) applyClockBack(index uint64, t int64) error {
	if t < 0 {
		return nil // no leader says so, and differences could wrap round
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
