// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
)

// smallPolicy returns a policy that allows about 3.5 MB of samples.
func smallPolicy() *memory.Policy { return memory.NewWithHeap(fakeheap.Empty(40 << 20)) }

func usedForSamples(p *memory.Policy) int64 {
	return p.Used(memory.Samples) + p.Used(memory.OutOfOrder) + p.Used(memory.Histograms)
}

// bulkySample returns a histogram that takes about 1 KB in a chunk of its own.
func bulkySample(t int64) Sample {
	h := &histogram.FloatHistogram{
		Count: 128, Sum: float64(t), PositiveSpans: []histogram.Span{{Length: 128}}, PositiveBuckets: make([]float64, 128),
	}
	for i := range h.PositiveBuckets {
		h.PositiveBuckets[i] = 1
	}
	return Sample{T: t, FH: h}
}

// addMany commits one sample for each of n series, starting with number first.
func (x *tester) addMany(first, n int, sample func() Sample) {
	a := x.Appender()
	for i := first; i < first+n; i++ {
		name := fmt.Sprint("m", i)
		if x.refs[name] == nil {
			x.refs[name] = &Ref{}
		}
		a.Append(x.refs[name], series(name), sample())
	}
	require.NoError(x.t, a.Commit())
	require.NoError(x.t, x.MaybeFreeze())
}

func (x *tester) requireBulky(n int, t int64) {
	for i := 0; i < n; i += 7 {
		got, found, err := x.Lookup(nil, series(fmt.Sprint("m", i)), t)
		require.NoError(x.t, err)
		require.True(x.t, found && got.Same(bulkySample(t)), "series %d at %d", i, t)
	}
	_, found, err := x.Lookup(nil, series("m1x"), t)
	require.NoError(x.t, err)
	require.False(x.t, found)
}

// A log that is several times larger than the allowance is applied within it, as in a replay where
// nothing but the store slows the writer down.
func TestReplayStaysWithinAllowance(t *testing.T) {
	const numSeries, rounds = 2000, 6
	for name, step := range map[string]int64{"in order": 1000, "out of order": -1000} {
		t.Run(name, func(t *testing.T) {
			p := smallPolicy()
			x := openStore(t, Options{Memory: p})
			for r := range int64(rounds) {
				for first := 0; first < numSeries; first += 50 {
					x.addMany(first, 50, func() Sample { return bulkySample(base + 10_000 + r*step) })
					require.Less(t, usedForSamples(p), p.Allowance(memory.Samples)*3/2)
				}
			}
			require.Greater(t, testutil.ToFloat64(x.metrics.freezes), 1.)
			for r := range int64(rounds) {
				x.requireBulky(numSeries, base+10_000+r*step)
			}
		})
	}
}

// A writer that continues after a flush finds its memory free, however slow the flushing goroutine is.
func TestFlushFreesMemoryBeforeWritersContinue(t *testing.T) {
	p := smallPolicy()
	x := openStore(t, Options{Manual: true, Memory: p})
	x.addMany(0, 50, func() Sample { return bulkySample(base) })
	x.Freeze()
	m := x.frozen[0]
	m.acquire() // As FlushOne does.
	defer m.release()
	flushed, err := x.flushMemtable(m)
	require.NoError(t, err)
	x.installFlushed(m, flushed)
	require.Zero(t, usedForSamples(p))
}

// If the series alone exceed the allowance, samples are neither blocked nor flushed one by one.
func TestFixedCostAboveAllowance(t *testing.T) {
	const numSeries = 30_000
	p := smallPolicy()
	x := openStore(t, Options{Manual: true, Memory: p})
	for r := range int64(4) {
		x.addMany(0, numSeries, func() Sample { return Sample{T: base + r*1000, V: 1} })
		if r == 0 {
			x.Freeze()
			require.Greater(t, usedForSamples(p), p.Allowance(memory.Samples))
		}
	}
	require.Len(t, x.frozen, 1)
	require.False(t, x.FlushBehind())

	x.SetLiveSeries(100)
	require.NoError(t, x.MaybeFreeze())
	require.Len(t, x.frozen, 2, "series that the caller has dropped must be flushed")
}

// At the series limit, the next memtable does not fill up with all series while one is being flushed.
func TestStallAtSeriesLimit(t *testing.T) {
	const numSeries = 30_000
	p := smallPolicy()
	x := openStore(t, Options{Manual: true, Memory: p})
	mustWait := func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.mustWaitForFlushLocked(false)
	}
	for r := range int64(2) {
		x.Freeze()
		x.addMany(0, numSeries, func() Sample { return Sample{T: base + r*1000, V: 1} })
	}
	require.False(t, mustWait())

	seriesBytes := p.Allowance(memory.Series)
	p.Track(memory.Series, func() int64 { return seriesBytes })
	require.True(t, mustWait())
	require.True(t, x.FlushBehind())
	_, err := x.FlushOne()
	require.NoError(t, err)
	require.False(t, mustWait())
	require.False(t, x.FlushBehind())
}

// Writers are warned before the active memtable is full. A flushed memtable counts until its last
// query ends.
func TestFlushBehindAndPinnedMemtables(t *testing.T) {
	p := smallPolicy()
	x := openStore(t, Options{Manual: true, Memory: p})
	for first := 0; !x.FlushBehind(); first += 50 {
		x.addMany(first, 50, func() Sample { return bulkySample(base) })
		require.LessOrEqual(t, len(x.frozen), 1)
	}
	q, err := x.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	held := p.Used(memory.Histograms)
	x.freezeFlush()
	require.False(t, x.FlushBehind())
	require.Equal(t, held, p.Used(memory.Histograms))
	require.NoError(t, q.Close())
	require.Zero(t, usedForSamples(p))
}

// A node loads the snapshot of a node with more memory, and applies deletes to it, in parts.
func TestLoadOversizedMemtable(t *testing.T) {
	const numSeries = 6000
	large := openManual(t)
	large.addMany(0, numSeries, func() Sample { return bulkySample(base) })
	large.add("deleted", base, 1)
	src, dst := t.TempDir(), t.TempDir()
	snapshot := large.Snapshot()
	defer snapshot.Release()
	files, err := snapshot.Persist(t.Context(), src)
	require.NoError(t, err)
	require.True(t, files[0].IsMemtable())
	files[0], err = LinkBlock(t.Context(), src, dst, files[0], []Deletion{{Mint: base, Maxt: base, Selectors: [][]*labels.Matcher{named("deleted")}}})
	require.NoError(t, err)

	p := smallPolicy()
	small := openStore(t, Options{Manual: true, Memory: p})
	require.NoError(t, small.reset(dst, files, NoTime))
	require.Less(t, usedForSamples(p), p.Allowance(memory.Samples))
	require.NotEmpty(t, small.BlockMetas())
	small.requireBulky(numSeries, base)
	_, found, err := small.Lookup(nil, series("deleted"), base)
	require.NoError(t, err)
	require.False(t, found)
}

// A write that is stalled on a flushed memtable resumes as soon as the last query releases it.
func TestStallEndsWithLastQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queryTime = maxPinnedStall / 10
		x := openStore(t, Options{Memory: smallPolicy()})
		defer x.Close()
		x.addMany(0, 30_000, func() Sample { return Sample{T: base, V: 1} })
		q, err := x.Querier(math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		x.Freeze()
		synctest.Wait()
		require.Zero(t, x.frozenCount())

		start := time.Now()
		time.AfterFunc(queryTime, func() { assert.NoError(t, q.Close()) })
		x.addMany(0, 2000, func() Sample { return bulkySample(base + 1000) })
		require.Equal(t, queryTime, time.Since(start))
	})
}
