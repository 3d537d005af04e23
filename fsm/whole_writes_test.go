// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// seriesPerDefinition is the number of results of wideSeries that one entry defines.
const seriesPerDefinition = definitionBytes / 2048

// wideSeries returns a series whose labels have 2048 bytes.
func wideSeries(i int) labels.Labels {
	padded := func(n int) labels.Labels {
		return labels.FromStrings("__name__", "wide", "i", fmt.Sprintf("%06d", i), "padding", strings.Repeat("x", n))
	}
	return padded(1024 + 2048 - int(padded(1024).ByteSize()))
}

func countSamples(t *testing.T, q promstorage.Querier) (n int) {
	t.Helper()
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			n++
		}
	}
	require.NoError(t, set.Err())
	return n
}

func openQuerier(t *testing.T, f *FSM) promstorage.Querier {
	t.Helper()
	q, err := f.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, q.Close()) })
	return q
}

// At every log index, a query sees whole batches, also if it runs during many later ones. A node that
// dies between two entries therefore leaves no part of a batch behind.
func TestQueriesSeeWholeBatches(t *testing.T) {
	const series = 3 * seriesPerDefinition
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: time.Hour}))
	want, batches := map[promstorage.Querier]int{}, 0
	l.beforeApply = func(int, []byte) { want[openQuerier(t, f)] = batches * series }
	for _, batch := range []struct {
		firstSeries int
		at          int64
	}{{0, 100}, {0, 200}, {0, 300}, {0, 50}, {0, 40}, {series / 2, 400}, {0, 150}} {
		out := commit(t, f, l, func(b *Batch) {
			for i := batch.firstSeries; i < batch.firstSeries+series; i++ {
				b.Series(wideSeries(i))
				x := storage.Sample{T: base + batch.at, V: 1}
				if i%3 == 0 {
					x.H = tsdbutil.GenerateTestHistogram(batch.at)
				}
				b.Add(x)
			}
		})
		require.Equal(t, series, out.Floats+out.Histograms)
		batches++
	}
	require.Greater(t, len(want), batches, "new series must be defined first")
	for q, n := range want {
		require.Equal(t, n, countSamples(t, q))
	}
	require.Equal(t, batches*series, countSamples(t, openQuerier(t, f)))
}

// A node that is behind the log can define series, because the leader returns their IDs. Rejections
// still name the series, and a stale marker of a failed scrape still creates none.
func TestDefinitionsOnLaggingNode(t *testing.T) {
	const series = 2 * seriesPerDefinition
	f, l := newCurrentNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, wideSeries(1), base, 2)
	out := commit(t, behind, l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, By: 1, At: base, Every: 1000, Job: "j"}})
		for i := range series {
			b.Series(wideSeries(i))
			b.Add(storage.Sample{T: base, V: 1})
		}
		b.Series(name("never_stored"))
		b.Add(storage.Sample{T: base, V: math.Float64frombits(value.StaleNaN)})
	})
	require.Equal(t, []RejectedSample{{wideSeries(1), base, Duplicate}}, out.RefusedSamples)
	require.EqualValues(t, series, f.SeriesCount())
	l.catchUp(behind)
	require.Equal(t, dump(t, f), dump(t, behind))
}

// The leader's check for idle series spares those that wait for their samples. If the samples never
// come, the series are forgotten like any other.
func TestDefinedSeriesWithoutSamples(t *testing.T) {
	f, l := newCurrentNode(t)
	definition := entry.Append{Defines: true, DefinedAt: base, Series: []record.RefSeries{{Labels: name("a")}, {Ref: 1}}}
	r := l.apply(t, definition.Encode())
	require.Equal(t, []uint64{f.replicated.table.Load().ByLabels(name("a")).ID, 0}, r.IDs, "empty labels must be rejected")
	require.Equal(t, r.IDs, l.apply(t, definition.Encode()).IDs, "a retry")

	names, _, err := openQuerier(t, f).LabelNames(t.Context(), nil)
	require.NoError(t, err)
	require.Empty(t, names)
	require.False(t, f.HasIdleSeries(base))
	l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
	require.Zero(t, f.SeriesCount())
}

// As in Prometheus, the samples of a request do not make each other too old.
func TestLongRequest(t *testing.T) {
	const series, steps, step = 10, 36, 5 * 60_000
	for _, histograms := range []bool{false, true} {
		f, l := newSingleNode(t)
		l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelWholeWrites, OutOfOrderWindow: time.Hour}))
		put(t, f, l, requestSeries(0), base-step, 1)
		put(t, f, l, requestSeries(1), base-step, 1)
		before := l.len()
		out := commit(t, f, l, func(b *Batch) {
			for i := range series {
				b.Series(requestSeries(i))
				for k := range int64(steps) {
					x := storage.Sample{T: base + k*step, V: 1}
					if histograms {
						x.H = tsdbutil.GenerateTestHistogram(k)
					}
					b.Add(x)
				}
			}
			b.Series(name("older_than_the_bound"))
			b.Add(storage.Sample{T: base - step - minHorizon - 1, V: 1})
		})
		require.Equal(t, map[Reason]int{TooOld: 1}, out.Refused)
		require.Equal(t, 2+series*steps, countSamples(t, openQuerier(t, f)))
		require.Equal(t, before+1, l.len())
		late := put(t, f, l, name("late"), base, 1)
		require.Equal(t, map[Reason]int{TooOld: 1}, late.Refused, "the bound must move after the request")
	}
}

// The rules of a released level never change: there, an entry's samples move the bound.
func TestLongEntryOfOlderLevel(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelWholeWrites - 1}))
	e := entry.Append{Series: []record.RefSeries{{Ref: 0, Labels: name("a")}, {Ref: 1, Labels: name("b")}}}
	e.Fresh.Add(0, storage.Sample{T: base + 2*minHorizon})
	e.Fresh.Add(1, storage.Sample{T: base})
	require.Equal(t, []Rejection{{1, TooOld}}, l.apply(t, e.Encode()).Refused)
	require.EqualValues(t, 1, f.SeriesCount())
}

// An endpoint gets a long request in order of time, because it may receive it in several.
func TestLongRequestIsForwardedByTime(t *testing.T) {
	f, l := newCurrentNode(t)
	out := commit(t, f, l, func(b *Batch) {
		for i := range 2 {
			b.Series(requestSeries(i))
			b.Add(storage.Sample{T: base, V: 1})
			b.Add(storage.Sample{T: base + 2*minHorizon, V: 1})
		}
	})
	added, err := f.NewLogReader().Read(out.Index, l.entries[out.Index-1])
	require.NoError(t, err)
	require.Len(t, added.Floats, 4)
	require.True(t, slices.IsSortedFunc(added.Floats, func(a, b record.RefSample) int { return int(a.T - b.T) }))
}

// The zero for a start time is never stored before an earlier sample of its series, where it would
// count as a reset.
func TestStartSampleInsideSeries(t *testing.T) {
	type point struct {
		start, at int64
		value     float64
	}
	points := []point{{1, 10, 5000}, {1, 30, 5010}, {1, 60, 5020}, {45, 90, 10}, {45, 120, 20}, {125, 130, 3}}
	for name, requests := range map[string][][]point{
		"one request":       {points},
		"a known series":    {points[:1], points[1:]},
		"one per request":   slices.Collect(slices.Chunk(points, 1)),
		"in reversed order": {{points[5], points[4], points[3], points[2], points[1], points[0]}},
	} {
		f, l := newSingleNode(t)
		l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: time.Hour}))
		// The requests reach a follower that applies entries only when it must.
		follower, counter := newFSM(t, ""), requestSeries(0)
		l.catchUp(follower)
		l.onRead = func() { l.catchUp(follower) }
		for _, request := range requests {
			out := commit(t, follower, l, func(b *Batch) {
				b.Series(counter)
				for _, p := range request {
					b.Add(storage.Sample{T: base + p.at, V: p.value})
					b.Start(base+p.start, base+p.at, nil, nil)
				}
			})
			require.Equal(t, len(request), out.Floats, name)
			require.Empty(t, out.Refused, name)
		}
		require.Equal(t, "1=0 10=5000 30=5010 60=5020 90=10 120=20 125=0 130=3", floatsOf(t, f, counter), name)
	}
}
