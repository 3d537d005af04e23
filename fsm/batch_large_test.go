// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"strings"
	"sync"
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

// decodeAppends decodes the entries of l, skipping the first n. All of them must be appends.
func decodeAppends(t *testing.T, l *raftLog, n int) []*entry.Append {
	var out []*entry.Append
	for _, b := range l.entries[n:] {
		k, p, err := entry.Open(b)
		require.NoError(t, err)
		require.Equal(t, entry.KindAppend, k)
		e := &entry.Append{}
		require.NoError(t, e.Decode(p))
		out = append(out, e)
	}
	return out
}

// A batch is one entry, although it has many samples.
func TestLargeBatchIsOneEntry(t *testing.T) {
	f, l := newSingleNode(t)
	setWindow(t, l, time.Hour)
	const series, each = 70, 600
	fill := func(shift int64) func(*Batch) {
		return func(b *Batch) {
			for k := range each {
				for i := range series { // Interleave the samples of the series.
					b.Series(labels.FromStrings(model.MetricNameLabel, "m", "i", fmt.Sprint(i)))
					ts := base + shift + int64(each-k)
					switch i % 10 {
					case 7:
						b.Add(storage.Sample{T: ts, H: tsdbutil.GenerateTestHistogram(int64(i))})
					case 8:
						b.Add(storage.Sample{T: ts, FH: tsdbutil.GenerateTestFloatHistogram(int64(i))})
					default:
						b.Add(storage.Sample{T: ts, V: float64(k)})
					}
					if k == 0 {
						b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("i", fmt.Sprint(i)), Ts: ts, Value: 1})
					}
				}
			}
			b.Metadata("m", metadata.Metadata{Help: fmt.Sprint("help ", shift)})
		}
	}
	// The first batch identifies series by labels, and the second by ID.
	for _, shift := range []int64{0, 1000} {
		n := l.len()
		out := commit(t, f, l, fill(shift))
		require.Equal(t, 56*each, out.Floats)
		require.Equal(t, 14*each, out.Histograms)
		require.Equal(t, series, out.Exemplars)
		require.Empty(t, out.Refused)
		require.Len(t, decodeAppends(t, l, n), 1)
	}
	// Each series has two labels, which also contain "=".
	require.Equal(t, 2*series*each, strings.Count(dump(t, f), "="+"")-2*series, "all samples must be stored")
	require.Len(t, f.MetricMetadata()["m"], 2)
	require.EqualValues(t, series, f.replicated.table.Load().N.Load())
}

// Repeated samples in a request must not make the commit disproportionately slow.
func TestBatchManyDuplicatesOfKnownSeries(t *testing.T) {
	f, l := newSingleNode(t)
	const series = 10_000
	fill := func(ts int64, times int) func(*Batch) {
		return func(b *Batch) {
			for range times {
				for i := range series {
					b.Series(labels.FromStrings(model.MetricNameLabel, "m", "i", fmt.Sprint(i)))
					b.Add(storage.Sample{T: ts, V: 1})
				}
			}
		}
	}
	commit(t, f, l, fill(base, 1))
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	b := f.NewBatch()
	defer b.Release()
	fill(base+1, 2)(b)
	done := make(chan Outcome, 1)
	go func() {
		out, err := b.Commit(ctx, l)
		if err == nil {
			done <- out
		}
	}()
	select {
	case out := <-done:
		require.Equal(t, 2*series, out.Floats)
	case <-ctx.Done():
		t.Fatal("commit timed out; it probably takes quadratic time in the number of duplicates")
	}
}

func TestSeriesByKey(t *testing.T) {
	f, l := newSingleNode(t)
	x := labels.FromStrings(model.MetricNameLabel, "x", "a", "b")
	key := seriesKey(x)
	b := f.NewBatch()
	require.False(t, b.SeriesByKey(key))
	b.Release()
	commit(t, f, l, func(b *Batch) {
		b.Series(x)
		b.Add(storage.Sample{T: base, V: 1})
	})
	commit(t, f, l, func(b *Batch) {
		require.True(t, b.SeriesByKey(key))
		require.Equal(t, x, b.Labels())
		require.False(t, b.SeriesByKey(key[:len(key)-1]))
		b.Add(storage.Sample{T: base + 1, V: 2})
	})
	require.Equal(t, "0=1 1=2", floatsOf(t, f, x))

	put(t, f, l, name("late"), base+7_200_000, 1)
	l.apply(t, entry.EncodeCutoff(storage.NoTime))
	commit(t, f, l, func(b *Batch) {
		require.False(t, b.SeriesByKey(key), "the series was dropped")
		b.Series(x)
		b.Add(storage.Sample{T: base + 7_200_000, V: 2})
	})
	b = f.NewBatch()
	require.True(t, b.SeriesByKey(key))
	b.Release()
}

// Several writers commit samples, retries and deletes concurrently.
func TestBatchConcurrent(t *testing.T) {
	f, l := newSingleNode(t)
	setWindow(t, l, time.Hour)
	const writers, rounds = 8, 40
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			own, shared := name(fmt.Sprint("w", w)), name("shared")
			keys := [][]byte{seriesKey(own), seriesKey(shared)}
			for i := range rounds {
				for range 2 { // The second iteration is a retry.
					out := commit(t, f, l, func(b *Batch) {
						for k, ls := range []labels.Labels{own, shared} {
							if !b.SeriesByKey(keys[k]) {
								b.Series(ls)
							}
							b.Add(storage.Sample{T: base + int64(i), V: float64(i)})
							b.Add(storage.Sample{T: base + int64(i) + 100_000, H: &histogram.Histogram{Sum: 1}})
						}
						b.Metadata(fmt.Sprint("w", w), metadata.Metadata{Help: "h"})
					})
					if out.Floats != 2 || out.Histograms != 2 {
						t.Errorf("writer %d round %d: %+v", w, i, out)
					}
				}
				if i%10 == 9 {
					l.apply(t, entry.EncodeDelete(entry.Delete{ID: fmt.Sprint(w, i), Selectors: selectMetric("other"), Maxt: base}))
				}
			}
		})
	}
	wg.Wait()
	require.NoError(t, f.Err())
	require.Equal(t, (writers+1)*rounds*2, strings.Count(dump(t, f), "=")-writers-1)
	require.Len(t, f.MetricMetadata(), writers)
}

// The pool does not keep the buffers of a first scrape, which no consumer would report.
func TestReleaseDropsBuffersOfManyNewSeries(t *testing.T) {
	f, _ := newSingleNode(t)
	b := f.NewBatch()
	for i := range maxPooledSeries + 1 {
		b.Series(requestSeries(i))
		b.Add(storage.Sample{T: base, V: 1})
	}
	b.Release()
	require.Nil(t, b.fresh)
	require.Zero(t, cap(b.entry.Series)+cap(b.entry.Fresh.Floats))
}
