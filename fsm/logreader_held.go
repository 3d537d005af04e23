// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// HA deduplication holds some samples and stores them with a later entry. A LogReader returns such a
// sample with the later entry if the FSM remembers its outcome, and otherwise finds it in storage
// when it reads the earlier one. This file keeps a change between the two ways from repeating or
// losing a sample.

// releaseLog records the held samples that recent entries have stored. Most samples of a pair's
// histograms are among them, so they are recorded only on a node that has read its log.
type releaseLog struct {
	refusalLog
	wanted atomic.Bool
}

func (l *releaseLog) add(index uint64, d *dedupResult) {
	if len(d.extras) < d.released {
		l.Skip(index)
		return
	}
	l.Add(index, false, d.extras)
}

// addExtras adds the held samples that were stored with the current entry.
func (r *LogReader) addExtras(extras []ExtraSample) {
	for _, x := range extras {
		if id, ok := r.byID(chunks.HeadSeriesRef(x.Series)); ok && x.T > r.known[id].newest {
			r.addFromReplica(chunks.HeadSeriesRef(id), x.Sample)
		}
	}
}

// addFromReplica adds a sample of a series that HA replicas send.
func (r *LogReader) addFromReplica(ref chunks.HeadSeriesRef, x storage.Sample) {
	r.out.Add(ref, x)
	if s := r.known[uint64(ref)]; x.T > s.newest {
		if s.newest != storage.NoTime {
			s.step = x.T - s.newest
		}
		s.newest = x.T
	}
}

// addIfStored adds a sample whose outcome is not known, if it is in storage. wasSkipped says that its
// own entry did not store it, so it can only have been stored later, as the newest of its series.
func (r *LogReader) addIfStored(ref chunks.HeadSeriesRef, x storage.Sample, wasSkipped bool) bool {
	newest := r.known[uint64(ref)].newest
	if x.T == newest || wasSkipped && x.T < newest || !r.isStored(ref, x) {
		return false
	}
	r.err = cmp.Or(r.addMissed(ref, x.T), r.err)
	r.addFromReplica(ref, x)
	return true
}

// addMissed is called before a sample at t is added that was found in storage. If it is the first
// such sample of its series, earlier ones may have been held in entries that were already read, and
// stored with entries whose outcome is unknown. Those samples are then added too.
func (r *LogReader) addMissed(ref chunks.HeadSeriesRef, t int64) error {
	s := r.known[uint64(ref)]
	if s.lookupRun == r.lookupRun {
		return nil
	}
	s.lookupRun = r.lookupRun
	fresh := s.newest == storage.NoTime
	if fresh {
		// Other series are held only around a failover, which does not justify a query for each.
		if _, grouped := seriesutil.FamilyKey(s.labels); !grouped {
			return nil
		}
	} else if t-s.newest <= s.step*5/4 {
		return nil
	}
	missed, err := r.f.samplesOf(s.labels, max(s.newest+1, t-2*neighborReach), t-1)
	if fresh { // At worst this repeats the newest sample that the receiver has, which is harmless.
		missed = missed[max(len(missed)-1, 0):]
	}
	for _, x := range missed {
		r.addFromReplica(ref, x)
	}
	return err
}

// samplesOf returns the stored samples of a series in the closed range [mint, maxt].
func (f *FSM) samplesOf(ls labels.Labels, mint, maxt int64) (out []storage.Sample, err error) {
	q, err := f.replicated.store.ExactQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	var ms []*labels.Matcher
	ls.Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
	set := q.Select(context.Background(), false, nil, ms...)
	for set.Next() {
		if !labels.Equal(set.At().Labels(), ls) {
			continue // A different series with additional labels.
		}
		it := set.At().Iterator(nil)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			out = append(out, storage.SampleAt(it, vt))
		}
		return out, it.Err()
	}
	return nil, set.Err()
}

// sortByTime orders the result by time, because an entry can release a held sample that is newer
// than one of its own.
func (r *LogReader) sortByTime() {
	slices.SortStableFunc(r.out.Floats, func(a, b record.RefSample) int { return cmp.Compare(a.T, b.T) })
	for i := range r.out.Histograms {
		slices.SortStableFunc(r.out.Histograms[i], func(a, b record.RefHistogramSample) int { return cmp.Compare(a.T, b.T) })
		slices.SortStableFunc(r.out.FloatHistograms[i], func(a, b record.RefFloatHistogramSample) int { return cmp.Compare(a.T, b.T) })
	}
}
