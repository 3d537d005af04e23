// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// requestSeries returns a series with a high-cardinality label.
func requestSeries(id int) labels.Labels {
	return labels.FromStrings(model.MetricNameLabel, "http_requests_total", "code", "200", "request_id", fmt.Sprint(id))
}

var staleNaN = math.Float64frombits(value.StaleNaN)

// At the limit, existing series still accept samples. New series are rejected, whether they come
// with a sample, a start timestamp or an exemplar, and the client learns which metric is growing.
func TestSeriesLimit(t *testing.T) {
	f, l := newSingleNode(t)
	f.LimitSeries(SeriesLimit{Series: 20, Node: "n2"})
	for i := range 19 {
		require.Empty(t, put(t, f, l, requestSeries(i), base, 1).Refused)
	}
	// The last free slot goes to a series that is still pending in this batch.
	out := commit(t, f, l, func(b *Batch) {
		for i := range 5 {
			b.Series(requestSeries(17 + i))
			b.Add(storage.Sample{T: base + 1000, V: 2})
			b.Start(base+500, base+1000, nil, nil)
			b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace", fmt.Sprint(i)), Ts: base + 1000})
		}
		b.Series(requestSeries(21))
		b.Add(storage.Sample{T: base + 1000, V: staleNaN}) // Creates no series, so it is not rejected.
	})
	require.Equal(t, 4, out.Floats)
	require.Equal(t, map[Reason]int{TooManySeries: 2}, out.Refused)
	require.Equal(t, 2, out.RefusedExemplars)
	for _, want := range []string{"http_requests_total", "request_id", "20", "n2", "--storage.max-series"} {
		require.Contains(t, out.Advice, want)
	}
	require.EqualValues(t, 20, f.SeriesCount())
	require.Equal(t, "0=1 500=0 1000=2", floatsOf(t, f, requestSeries(17)))
	require.Equal(t, []seriestable.MetricSeries{{Metric: "http_requests_total", Series: 20, Label: "request_id"}}, f.TopMetrics())

	require.Empty(t, commit(t, f, l, func(b *Batch) {
		b.Series(labels.FromStrings(model.MetricNameLabel, "up", "instance", "new"))
		b.UseSeriesReserve()
		b.Add(storage.Sample{T: base, V: 0})
	}).Refused, "reserved series such as up must be accepted at the limit")

	f.LimitSeries(SeriesLimit{})
	require.Empty(t, put(t, f, l, requestSeries(20), base, 1).Refused)
	f.LimitSeries(SeriesLimit{Short: "n3"})
	require.Contains(t, put(t, f, l, requestSeries(99), base, 1).Advice, "n3")
	f.LimitSeries(SeriesLimit{Bytes: NominalBytes(f.SeriesCount()+2, f.LabelBytes()+1000)})
	require.Empty(t, put(t, f, l, requestSeries(22), base, 1).Refused)
	require.NotEmpty(t, put(t, f, l, name(strings.Repeat("x", 10_000)), base, 1).Refused, "a single large series can exceed the limit")
}

func TestOutgrownNodeIsLogged(t *testing.T) {
	f, l := newSingleNode(t)
	loadOf("__name__", "m", "pod", "#").send(t, f, l, 100)
	var log strings.Builder
	f.logger = slog.New(slog.NewTextHandler(&log, nil))
	f.LimitSeries(SeriesLimit{Series: 100, Node: "n1"})
	require.Empty(t, log.String(), "other jobs still have the reserve")
	for range 2 {
		f.LimitSeries(SeriesLimit{Series: 100, Node: "n1", Bytes: NominalBytes(50, 0), BytesNode: "n3", BytesSeries: 50})
	}
	require.Equal(t, 1, strings.Count(log.String(), "level=WARN"))
	require.Contains(t, log.String(), "limiting_node=n3 series=100 limit=50")
}

// Concurrent batches cannot exceed the limit together, and a batch that is not committed releases
// its share.
func TestSeriesLimitCountsPendingSeries(t *testing.T) {
	f, l := newSingleNode(t)
	f.LimitSeries(SeriesLimit{Series: 10})
	fill := func(from int) *Batch {
		b := f.NewBatch()
		for i := range 8 {
			b.Series(requestSeries(from + i))
			b.Add(storage.Sample{T: base, V: 1})
		}
		return b
	}
	a, b := fill(0), fill(100)
	out, err := b.Commit(t.Context(), l)
	require.NoError(t, err)
	require.Equal(t, map[Reason]int{TooManySeries: 6}, out.Refused)
	b.Release()
	a.Release() // Released without being committed.
	c := fill(200)
	defer c.Release()
	out, err = c.Commit(t.Context(), l)
	require.NoError(t, err)
	require.Equal(t, 8, out.Floats)
}

// A node counts the series that it has committed but not applied yet.
func TestSeriesLimitCountsUnappliedSeries(t *testing.T) {
	_, l := newSingleNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	behind.LimitSeries(SeriesLimit{Series: 2})
	put(t, behind, l, requestSeries(1), base, 1)
	put(t, behind, l, requestSeries(2), base, 1)
	l.onRead = func() { l.catchUp(behind) }
	require.Equal(t, map[Reason]int{TooManySeries: 1}, put(t, behind, l, requestSeries(3), base, 1).Refused)
	behind.LimitSeries(SeriesLimit{Series: 3})
	require.Empty(t, put(t, behind, l, requestSeries(3), base, 1).Refused, "applied series must not be counted twice")
}

// The series of a large batch do not count twice while its entries are being committed.
func TestSeriesLimitDuringLargeCommit(t *testing.T) {
	const large, small = 10 * seriesPerDefinition, 10
	f, l := newCurrentNode(t)
	f.LimitSeries(SeriesLimit{Series: large + small})
	entries := 0
	l.beforeApply = func(int, []byte) {
		entries++
		b := f.NewBatch()
		defer b.Release()
		for i := range small + 1 {
			require.NoError(t, b.SeriesLimitError(), "series %d before entry %d", i, entries)
			b.Series(wideSeries(large + i))
			b.Add(storage.Sample{T: base, V: 1})
		}
		require.ErrorIs(t, b.SeriesLimitError(), ErrTooManySeries, "the remaining entries must still count")
	}
	out := commit(t, f, l, func(b *Batch) {
		for i := range large {
			b.Series(wideSeries(i))
			b.Add(storage.Sample{T: base, V: 1})
		}
	})
	require.Equal(t, large, out.Floats)
	require.Equal(t, 11, entries, "ten definitions, and the samples")
	f.releasePending()
	require.Zero(t, f.local.limiter.pending.size())
	require.Empty(t, f.local.limiter.shares.pending)
}

// A node that is behind the log does not reject series that the cluster already has.
func TestSeriesLimitOnLaggingNode(t *testing.T) {
	f, l := newSingleNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, name("known"), base, 1)
	put(t, f, l, name("x"), base, 1)
	behind.LimitSeries(SeriesLimit{Series: 1})
	put(t, behind, l, name("x"), base+1000, 1)
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + 2000, V: 1})
		b.Series(name("known"))
		b.Add(storage.Sample{T: base + 2000, V: 1})
		b.Series(name("new"))
		b.Add(storage.Sample{T: base + 2000, V: 1})
	}
	behind.LimitSeries(SeriesLimit{Short: "n1"})
	b := behind.NewBatch()
	fill(b)
	_, err := b.Commit(t.Context(), l)
	require.ErrorIs(t, err, ErrBehind, "the node cannot know whether the series are new")
	b.Release()

	l.onRead = func() { l.catchUp(behind) }
	out := commit(t, behind, l, fill)
	require.Equal(t, 2, out.Floats)
	require.Equal(t, map[Reason]int{TooManySeries: 1}, out.Refused)
	require.Equal(t, "0=1 2000=1", floatsOf(t, f, name("known")))
}
