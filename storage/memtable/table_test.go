// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

// TSDB can decode our float chunks. They are smaller overall than TSDB's own, and no chunk is
// smaller than the one from EncodeOptimalXOR.
func TestFloatsAreXORChunks(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	kinds := []func(last float64) float64{
		func(last float64) float64 { return last },
		func(last float64) float64 { return last + float64(rng.IntN(100)) },
		func(last float64) float64 { return math.Round(last*100+rng.Float64()*200-100) / 100 },
		func(float64) float64 { return rng.NormFloat64() },
		func(float64) float64 { return math.Float64frombits(rng.Uint64()) },
		func(float64) float64 { return math.Float64frombits(value.StaleNaN) },
	}
	var theirs, ours, smallest int
	for i := range 2000 {
		usual := chunkenc.NewXORChunk()
		app, err := usual.Appender()
		require.NoError(t, err)
		var r run
		at, v := rng.Int64N(1<<50)-1<<49, 0.0
		r.maxt = math.MinInt64
		var times []int64
		var values []float64
		for range 1 + rng.IntN(maxChunkSamples) {
			at += 1 + rng.Int64N(1<<rng.IntN(45))*int64(i%3)
			v = kinds[rng.IntN(1+i%len(kinds))](v)
			app.Append(0, at, v)
			r.addFloat(at, v)
			times, values = append(times, at), append(values, v)
		}
		grown, err := r.readableChunk(true).open()
		require.NoError(t, err)
		best, err := EncodeOptimalXOR(times, values)
		require.NoError(t, err)
		for _, c := range []chunkenc.Chunk{grown, best} {
			require.Equal(t, len(times), c.NumSamples())
			it := c.Iterator(nil)
			for k := range times {
				require.Equal(t, chunkenc.ValFloat, it.Next())
				at, v := it.At()
				require.Equal(t, times[k], at)
				require.Equal(t, math.Float64bits(values[k]), math.Float64bits(v))
			}
			require.Equal(t, chunkenc.ValNone, it.Next())
			require.NoError(t, it.Err())
		}
		require.LessOrEqual(t, len(best.Bytes()), min(len(grown.Bytes()), len(usual.Bytes())))
		theirs, ours, smallest = theirs+len(usual.Bytes()), ours+len(grown.Bytes()), smallest+len(best.Bytes())
	}
	require.Less(t, ours, theirs)
	require.Less(t, smallest, ours)
}

// optimalWindows needs as few bits as the best choice found by brute force.
func TestWindows(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 2000 {
		changes := make([]uint64, 1+rng.IntN(7))
		for i := range changes {
			changes[i] = (rng.Uint64() | 1<<63) >> rng.IntN(40) >> rng.IntN(20) << rng.IntN(20)
			changes[i] |= 1 << rng.IntN(60)
		}
		least := math.MaxInt
		// Bit i is set if a new window starts after change i.
		for choice := range 1 << (len(changes) - 1) {
			sum, from := 0, 0
			for i := range changes {
				if i+1 < len(changes) && choice&(1<<i) == 0 {
					continue
				}
				leading, trailing := uint8(31), uint8(63)
				for _, x := range changes[from : i+1] {
					l, z := zeros(x)
					leading, trailing = min(leading, l), min(trailing, z)
				}
				sum += windowBits + (i+1-from)*(64-int(leading)-int(trailing))
				from = i + 1
			}
			least = min(least, sum)
		}
		sum := 0
		for i, w := range optimalWindows(changes, nil) {
			l, z := zeros(changes[i])
			require.True(t, w.leading <= l && w.trailing <= z)
			if sum += 64 - int(w.leading) - int(w.trailing); w.first {
				sum += windowBits
			}
		}
		require.Equal(t, least, sum)
	}
}

func name(i int) labels.Labels { return labels.FromStrings("__name__", fmt.Sprint("m", i)) }

// read formats the samples of each series, in label order.
func read(t testing.TB, r tsdb.BlockReader) (out []string) {
	t.Helper()
	q, err := tsdb.NewBlockQuerier(r, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), true, &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true},
		labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		var line strings.Builder
		line.WriteString(set.At().Labels().Get("__name__"))
		it := set.At().Iterator(nil)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			switch vt {
			case chunkenc.ValFloat:
				ts, v := it.At()
				fmt.Fprintf(&line, " %d=%v", ts, v)
			default:
				ts, h := it.AtFloatHistogram(nil)
				fmt.Fprintf(&line, " %d=h%v", ts, h.Sum)
			}
		}
		require.NoError(t, it.Err())
		out = append(out, line.String())
	}
	require.NoError(t, set.Err())
	return out
}

func all(t *Table) tsdb.BlockReader { return t.Reader(math.MinInt64, math.MaxInt64) }

func viewAll(t *Table) *View { return t.View(math.MinInt64, math.MaxInt64) }

// A View sees earlier commits in full, and no later ones.
func TestViewSeesWholeCommits(t *testing.T) {
	m := New()
	a, b := m.Add(name(1)), m.Add(name(2))
	require.Empty(t, read(t, all(m)), "series without samples must not be returned")
	for i := range int64(maxChunkSamples) {
		m.Append(a, Sample{T: i, V: 1})
	}
	require.NoError(t, m.Commit())
	before := viewAll(m)
	defer before.Close()
	was := read(t, before)
	m.Append(a, Sample{T: 1000, V: 2}) // Starts a new chunk.
	m.Append(b, Sample{T: 1000, V: 3})
	require.Equal(t, was, read(t, all(m)), "uncommitted samples must not be visible")
	require.NoError(t, m.Commit())
	require.Equal(t, was, read(t, before))
	require.Len(t, read(t, all(m)), 2)
	m.Append(a, Sample{T: 2000, V: 2})
	m.Rollback()
	require.NoError(t, m.Commit())
	_, maxt := m.Bounds()
	require.EqualValues(t, 1000, maxt)
}

// Floats and histograms are read in time order, whatever order they arrive in. If two samples in
// one commit have the same timestamp, the first wins.
func TestOutOfOrderSamples(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 50 {
		m := New()
		ref := m.Add(name(1))
		times := rng.Perm(10 + rng.IntN(1500))
		if rng.IntN(2) == 0 {
			slices.Sort(times[len(times)/3:])
		}
		want := make([]string, len(times))
		for _, at := range times {
			x := Sample{T: int64(at), V: float64(at)}
			want[at] = fmt.Sprintf(" %d=%d", at, at)
			if at%100 < 10 {
				x = Sample{T: int64(at), H: &histogram.Histogram{Sum: float64(at), Count: 1, PositiveSpans: []histogram.Span{{Offset: int32(at % 7), Length: 1}}, PositiveBuckets: []int64{1}}}
				want[at] = fmt.Sprintf(" %d=h%d", at, at)
			}
			m.Append(ref, x)
			if rng.IntN(5) == 0 {
				m.Append(ref, Sample{T: x.T, V: -1})
			}
			if rng.IntN(4) == 0 {
				require.NoError(t, m.Commit())
			}
		}
		require.NoError(t, m.Commit())
		require.Equal(t, []string{"m1" + strings.Join(want, "")}, read(t, all(m)))
		from, to := int64(len(times)/4), int64(len(times)/2)
		require.Contains(t, read(t, m.Reader(from, to))[0], strings.Join(want[from:to+1], ""))
	}
}

// Concurrent readers see whole commits, with the series in label order.
func TestConcurrentReadAndWrite(t *testing.T) {
	m := New()
	done := make(chan struct{})
	var wait sync.WaitGroup
	for range 2 {
		wait.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				view := viewAll(m)
				lines := read(t, view)
				view.Close()
				if !slices.IsSorted(lines) {
					t.Error("series are not in label order")
				}
				if n := len(lines); n > 0 && strings.Count(lines[0], "=") != strings.Count(lines[n-1], "=") {
					t.Errorf("read a partial commit: %s, %s", lines[0], lines[n-1])
				}
			}
		})
	}
	var refs []storage.SeriesRef
	for i := range 50 {
		refs = append(refs, m.Add(name(i)))
	}
	for at := range int64(300) {
		for _, ref := range refs {
			m.Append(ref, Sample{T: at, V: float64(at)})
		}
		require.NoError(t, m.Commit())
	}
	close(done)
	wait.Wait()
}

// BenchmarkCommit appends to more series than fit into the CPU cache.
func BenchmarkCommit(b *testing.B) {
	const series, batch = 200_000, 2000
	m := New()
	var refs []storage.SeriesRef
	for i := range series {
		refs = append(refs, m.Add(name(i)))
	}
	rng := rand.New(rand.NewPCG(5, 6))
	at := int64(0)
	for i := 0; b.Loop(); i += batch {
		if i%series == 0 {
			at += 15_000
		}
		for _, ref := range refs[i%series:][:batch] {
			m.Append(ref, Sample{T: at, V: float64(rng.IntN(1000))})
		}
		if err := m.Commit(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/batch, "ns/sample")
}

// Few series are sorted with or without cached ranks, depending on earlier queries.
func TestSortedPostings(t *testing.T) {
	m, rng := New(), rand.New(rand.NewPCG(5, 6))
	var added []labels.Labels
	for round := range 600 {
		for i := 0; round%100 == 0 && i < 400; i++ {
			added = append(added, labels.FromStrings("a", fmt.Sprint(rng.Uint64())))
			m.Append(m.Add(added[len(added)-1]), Sample{T: 1})
		}
		require.NoError(t, m.Commit())
		var refs []storage.SeriesRef
		for _, i := range rng.Perm(len(added))[:rng.IntN(len(added)/rankedShare)] {
			refs = append(refs, storage.SeriesRef(i+1))
		}
		slices.Sort(refs)
		r, err := all(m).Index()
		require.NoError(t, err)
		got, err := index.ExpandPostings(r.SortedPostings(index.NewListPostings(slices.Clone(refs))))
		require.NoError(t, err)
		slices.SortFunc(refs, func(a, b storage.SeriesRef) int { return labels.Compare(added[a-1], added[b-1]) })
		require.Equal(t, refs, got)
	}
	require.NotNil(t, m.order.Load(), "the ranks were never used")
}

func TestAddDoesNotWaitForReaders(t *testing.T) {
	table := New()
	table.Add(labels.FromStrings("i", "first"))
	table.mu.RLock()
	defer table.mu.RUnlock()
	added := make(chan storage.SeriesRef, 1)
	go func() { added <- table.Add(labels.FromStrings("i", "second")) }()
	select {
	case ref := <-added:
		require.True(t, table.Has(ref))
	case <-time.After(time.Minute):
		t.Fatal("Add waits for a reader")
	}
}

// BenchmarkCommitHead is BenchmarkCommit for a tsdb.Head without a WAL and without isolation.
func BenchmarkCommitHead(b *testing.B) {
	const series, batch = 200_000, 2000
	o := tsdb.DefaultHeadOptions()
	o.ChunkDirRoot, o.IsolationDisabled = b.TempDir(), true
	head, err := tsdb.NewHead(nil, nil, nil, nil, o, nil)
	require.NoError(b, err)
	defer head.Close()
	require.NoError(b, head.Init(0))
	refs := make([]storage.SeriesRef, series)
	app := head.Appender(b.Context())
	for i := range refs {
		refs[i], err = app.Append(0, name(i), 0, 0)
		require.NoError(b, err)
	}
	require.NoError(b, app.Commit())
	rng := rand.New(rand.NewPCG(5, 6))
	at := int64(0)
	for i := 0; b.Loop(); i += batch {
		if i%series == 0 {
			at += 15_000
		}
		app := head.Appender(b.Context())
		for _, ref := range refs[i%series:][:batch] {
			if _, err := app.Append(ref, labels.EmptyLabels(), at, float64(rng.IntN(1000))); err != nil {
				b.Fatal(err)
			}
		}
		if err := app.Commit(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/batch, "ns/sample")
}
