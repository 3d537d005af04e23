// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

func TestBatchVerdicts(t *testing.T) {
	f, l := newSingleNode(t)
	x := name("x")
	require.Equal(t, 1, put(t, f, l, x, base, 1).Floats)
	require.Equal(t, 1, put(t, f, l, x, base+60_000, 2).Floats)

	out := commit(t, f, l, func(b *Batch) {
		b.Series(x)
		b.Add(storage.Sample{T: base + 30_000, V: 3})    // Out of order.
		b.Add(storage.Sample{T: base, V: 9})             // A different value.
		b.Add(storage.Sample{T: base + 90_000, V: 4})    // Accepted.
		b.Add(storage.Sample{T: base - 3_600_001, V: 5}) // Below the horizon.
		b.Reject(base+1e9, OutOfBounds)                  // Rejected by the caller.
	})
	require.Equal(t, 1, out.Floats)
	require.Equal(t, map[Reason]int{OutOfOrder: 1, Duplicate: 1, TooOld: 1, OutOfBounds: 1}, out.Refused)
	require.Len(t, out.RefusedSamples, 4)
	for _, r := range out.RefusedSamples {
		require.Equal(t, x, r.Labels)
	}
	require.Equal(t, "0=1 60000=2 90000=4", floatsOf(t, f, x))

	setWindow(t, l, 2*time.Hour)
	out = commit(t, f, l, func(b *Batch) {
		b.Series(x)
		b.Add(storage.Sample{T: base + 30_000, V: 3})
		b.Add(storage.Sample{T: base - 3_600_001, V: 5})
		b.Add(storage.Sample{T: base + 90_000 - 7_200_001, V: 6}) // Older than the out-of-order window.
	})
	require.Equal(t, 2, out.Floats)
	require.Equal(t, map[Reason]int{TooOld: 1}, out.Refused)
	require.Equal(t, "-3600001=5 0=1 30000=3 60000=2 90000=4", floatsOf(t, f, x))
}

func TestBatchRetry(t *testing.T) {
	f, l := newSingleNode(t)
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, V: 1})
		b.Add(storage.Sample{T: base + 1, V: math.NaN()})
		b.Series(name("h"))
		b.Add(storage.Sample{T: base, H: tsdbutil.GenerateTestHistogram(3)})
		b.Add(storage.Sample{T: base + 3, FH: tsdbutil.GenerateTestCustomBucketsFloatHistogram(3)})
	}
	first := commit(t, f, l, fill)
	require.Equal(t, 2, first.Floats)
	require.Equal(t, 2, first.Histograms)
	n := l.len()
	for range 2 { // In the second iteration, the samples are in blocks.
		reads := l.reads
		out := commit(t, f, l, fill)
		require.Equal(t, 2, out.Floats)
		require.Equal(t, 2, out.Histograms)
		require.Empty(t, out.Refused)
		require.Equal(t, n, l.len(), "a retry must not be appended to the log")
		require.Equal(t, reads+1, l.reads)
		require.EqualValues(t, n, out.Index, "a read at Index must see the samples")
		f.Storage().Freeze()
		_, err := f.Storage().FlushOne()
		require.NoError(t, err)
	}
	reads := l.reads
	require.Equal(t, map[Reason]int{Duplicate: 1}, put(t, f, l, name("x"), base, 2).Refused)
	require.Equal(t, n, l.len())
	require.Equal(t, reads+1, l.reads, "a local rejection must be confirmed with a read index, like a retry")
}

// A lagging node still has a sample because it has not applied the delete. A write of that sample
// that was sent after the delete must be stored, not treated as a retry.
func TestBatchRetryAfterDelete(t *testing.T) {
	for _, kind := range []string{"delete", "cutoff"} {
		t.Run(kind, func(t *testing.T) {
			f, l := newSingleNode(t)
			setWindow(t, l, 24*time.Hour)
			b := newFSM(t, "")
			put(t, f, l, name("x"), base, 1)
			put(t, f, l, name("x"), base+7_200_000, 1)
			l.catchUp(b)
			erase := entry.EncodeDelete(entry.Delete{ID: "d", Selectors: selectMetric("x"), Mint: base, Maxt: base})
			want := "0=1 7200000=1"
			if kind == "cutoff" {
				erase, want = entry.EncodeCutoff(base+1), "7200000=1"
			}
			l.apply(t, erase)
			l.onRead = func() { l.catchUp(b) }
			n := l.len()
			out := put(t, b, l, name("x"), base, 1)
			require.Equal(t, n+1, l.len(), "the sample must be appended to the log")
			require.Equal(t, want, floatsOf(t, f, name("x")))
			if kind == "cutoff" {
				require.Equal(t, map[Reason]int{TooOld: 1}, out.Refused)
			} else {
				require.Equal(t, 1, out.Floats)
			}
			l.catchUp(b)
			require.Equal(t, dump(t, f), dump(t, b))
		})
	}
}

func TestBatchDuplicatesInRequest(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("known"), base-1, 0)
	for _, series := range []string{"known", "fresh"} {
		out := commit(t, f, l, func(b *Batch) {
			for range 2 { // A request may contain a series twice.
				b.Series(name(series))
				b.Add(storage.Sample{T: base + 2, V: 5})
				b.Add(storage.Sample{T: base, V: 1})
				b.Add(storage.Sample{T: base, V: 1})
				b.Add(storage.Sample{T: base, V: 2})
				b.Add(storage.Sample{T: base, H: tsdbutil.GenerateTestHistogram(1)})
				b.Add(storage.Sample{T: base + 3, FH: tsdbutil.GenerateTestFloatHistogram(1)})
				b.Add(storage.Sample{T: base + 3, FH: tsdbutil.GenerateTestFloatHistogram(2)})
			}
		})
		require.Equal(t, 6, out.Floats, "accepted samples include repeats within the request")
		require.Equal(t, 2, out.Histograms)
		require.Equal(t, map[Reason]int{Duplicate: 6}, out.Refused)
		require.Len(t, out.RefusedSamples, 6)
		require.Contains(t, dump(t, f), `{__name__="`+series+`"}:`)
	}
	require.Equal(t, "0=1 2=5", floatsOf(t, f, name("fresh")), "the first write must win")
}

// If a series is created while a batch is being filled, the batch still treats it as one series.
func TestBatchSeriesBecomesKnown(t *testing.T) {
	f, l := newSingleNode(t)
	setWindow(t, l, time.Hour)
	out := commit(t, f, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + 10, V: 1})
		put(t, f, l, name("x"), base, 1)
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + 10, V: 2})
		b.Add(storage.Sample{T: base + 20, V: 1})
	})
	require.Equal(t, 2, out.Floats)
	require.Equal(t, map[Reason]int{Duplicate: 1}, out.Refused)
	require.Equal(t, "0=1 10=1 20=1", floatsOf(t, f, name("x")))
}

func TestBatchUnknownIDs(t *testing.T) {
	f, l := newSingleNode(t)
	b := newFSM(t, "")
	for _, s := range []string{"x", "y", "h"} {
		put(t, f, l, name(s), base, 1)
	}
	l.catchUp(b)
	put(t, f, l, name("late"), base+7_200_000, 1)
	l.apply(t, entry.EncodeCutoff(storage.NoTime)) // Drops the idle series.
	require.EqualValues(t, 1, f.replicated.table.Load().N.Load())
	out := commit(t, b, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + 7_200_000, V: 2})
		b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("t", "1"), Ts: base + 7_200_000, Value: 1})
		b.Series(name("h"))
		b.Add(storage.Sample{T: base + 7_200_000, H: tsdbutil.GenerateTestHistogram(1)})
		b.Series(name("new"))
		b.Add(storage.Sample{T: base + 7_200_000, V: 3})
		b.Series(name("y"))
		b.Add(storage.Sample{T: base + 1000, V: 3}) // Too old by now.
	})
	require.Equal(t, 2, out.Floats)
	require.Equal(t, 1, out.Histograms)
	require.Equal(t, map[Reason]int{TooOld: 1}, out.Refused)
	require.Equal(t, name("y"), out.RefusedSamples[0].Labels)
	require.Equal(t, "0=1 7200000=2", floatsOf(t, f, name("x")))
	require.Equal(t, "7200000=3", floatsOf(t, f, name("new")))
	ex := f.replicated.exemplars.Copy()
	require.Len(t, ex, 1)
}

// A series is dropped while a batch is being filled, so the batch refers to it both by ID and by
// labels.
func TestBatchUnknownIDAndLabels(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	out := commit(t, f, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + 7_200_000, V: 2})
		put(t, f, l, name("late"), base+7_200_000, 1)
		l.apply(t, entry.EncodeCutoff(storage.NoTime))
		b.Series(name("x")) // No longer in the series table.
		b.Add(storage.Sample{T: base + 7_200_000, V: 3})
		b.Add(storage.Sample{T: base + 7_200_001, V: 4})
	})
	require.Equal(t, 2, out.Floats)
	require.Equal(t, map[Reason]int{Duplicate: 1}, out.Refused)
	require.EqualValues(t, 2, f.replicated.table.Load().N.Load(), "each label set must have only one ID")
	require.Contains(t, floatsOf(t, f, name("x")), "7200001=4")
}

func TestBatchGivesUpOnUnknownIDs(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	b := f.NewBatch()
	b.Series(name("x"))
	b.Add(storage.Sample{T: base + 1, V: 2})
	_, err := b.Commit(t.Context(), alwaysUnknown{})
	require.ErrorIs(t, err, errUnknownIDs)
	b.Release()
}

type alwaysUnknown struct{}

func (alwaysUnknown) ProposeWith(context.Context, []byte, entry.Mode) (Result, error) {
	return Result{Unknown: true}, nil
}

func (alwaysUnknown) ReadIndex(context.Context) (uint64, error) { return 0, errors.New("unused") }

// stoppedProposer responds like a leader whose state machine has stopped.
type stoppedProposer struct{}

func (stoppedProposer) ProposeWith(context.Context, []byte, entry.Mode) (Result, error) {
	return Result{Err: "stopped"}, nil
}
func (stoppedProposer) ReadIndex(context.Context) (uint64, error) { return 0, nil }

func TestBatchLabels(t *testing.T) {
	f, l := newSingleNode(t)
	var unsorted, twice labels.ScratchBuilder
	unsorted.Add("b", "1")
	unsorted.Add("a", "1")
	twice.Add("a", "1")
	twice.Add("a", "2")
	out := commit(t, f, l, func(b *Batch) {
		b.Series(labels.FromStrings(model.MetricNameLabel, "x", "empty", ""))
		require.Equal(t, name("x"), b.Labels())
		b.Add(storage.Sample{T: base, V: 1})
		for _, ls := range []labels.Labels{unsorted.Labels(), twice.Labels(), labels.EmptyLabels(), labels.FromStrings("empty", "")} {
			b.Series(ls)
			b.Add(storage.Sample{T: base, V: 2})
			b.Add(storage.Sample{T: base, H: tsdbutil.GenerateTestHistogram(1)})
			b.Exemplar(exemplar.Exemplar{Ts: base})
		}
	})
	require.Equal(t, 1, out.Floats)
	require.Zero(t, out.Exemplars)
	require.Equal(t, map[Reason]int{Invalid: 8}, out.Refused)
	require.Len(t, out.RefusedSamples, 8)
	require.Equal(t, "0=1", floatsOf(t, f, name("x")))
	require.EqualValues(t, 1, f.replicated.table.Load().N.Load())
}

func TestBatchInvalidHistograms(t *testing.T) {
	f, l := newSingleNode(t)
	n := l.len()
	out := commit(t, f, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, H: &histogram.Histogram{Schema: 100}})
		// A reserved schema, which cannot be stored.
		b.Add(storage.Sample{T: base, H: &histogram.Histogram{Schema: 20, Count: 1, ZeroCount: 1}})
		b.Add(storage.Sample{T: base, FH: &histogram.FloatHistogram{PositiveSpans: []histogram.Span{{Length: 3}}}})
	})
	require.Equal(t, map[Reason]int{Invalid: 3}, out.Refused)
	require.Equal(t, n, l.len())
}

func TestBatchExemplarsAndMetadata(t *testing.T) {
	f, l := newSingleNode(t)
	m := metadata.Metadata{Type: "gauge", Help: "help"}
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, V: 1})
		b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace", "1"), Ts: base, Value: 7})
		b.Metadata("x", m)
		b.Metadata("", m)
	}
	require.Equal(t, 1, commit(t, f, l, fill).Exemplars)
	require.Equal(t, map[string][]metadata.Metadata{"x": {m}}, f.MetricMetadata())
	commit(t, f, l, fill)
	ex := f.replicated.exemplars.Copy()
	require.Len(t, ex, 1)

	n := l.len()
	commit(t, f, l, func(b *Batch) { b.Metadata("x", m) })
	require.Equal(t, n, l.len(), "known metadata must not be written again")
	commit(t, f, l, func(b *Batch) { b.Metadata("y", m) })
	require.Equal(t, n+1, l.len())
	require.Contains(t, f.MetricMetadata(), "y")

	l.apply(t, entry.EncodeSettings(entry.Settings{}))
	require.Zero(t, commit(t, f, l, fill).Exemplars, "exemplars must be rejected if MaxExemplars is 0")
}

func TestBatchErrors(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	no := errors.New("no leader")
	try := func(ctx context.Context, p Proposer, ts int64) (Outcome, error) {
		b := f.NewBatch()
		defer b.Release()
		b.Series(name("x"))
		b.Add(storage.Sample{T: ts, V: 1})
		return b.Commit(ctx, p)
	}
	l.proposeErr = no
	out, err := try(t.Context(), l, base+1)
	require.ErrorIs(t, err, no)
	require.Equal(t, Outcome{}, out)
	_, err = try(t.Context(), alwaysUnknown{}, base)
	require.ErrorContains(t, err, "unused", "the error from ReadIndex must be returned")

	ahead := &raftLog{leader: f, entries: make([][]byte, 100)} // Its read index is never applied by f.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = try(ctx, ahead, base)
	require.ErrorIs(t, err, context.Canceled)

	_, err = try(t.Context(), stoppedProposer{}, base+1)
	require.ErrorContains(t, err, "stopped")
}
