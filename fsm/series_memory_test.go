// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// churnCost gives a new state machine some days of churn. Every day adds series that last, each
// among the given number that end at once. It returns the heap of the state machine and its series
// capacity, once only the lasting series are left.
func churnCost(t testing.TB, days, lastingPerDay, ended int) (heap, capacity float64) {
	const day = 24 * 60 * minute
	liveHeap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // The first one only moves the contents of pools aside.
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	before := liveHeap()
	f, l := newDedupFSM(t, 0)
	write := func(at int64, metric string, from, to int) {
		require.Empty(t, commit(t, f, l, func(b *Batch) {
			for i := from; i < to; i++ {
				b.Series(labels.FromStrings("__name__", metric, "job", "checkout", "namespace", "production", "pod", "checkout-"+strconv.Itoa(i)))
				b.Add(storage.Sample{T: at, V: 1})
			}
		}).Refused)
		l.entries[len(l.entries)-1] = nil
	}
	now, lasting := base, 0
	for range days {
		for range lastingPerDay {
			write(now, "requests_total", lasting, lasting+1)
			write(now, "task_done", lasting*ended, (lasting+1)*ended)
			lasting++
		}
		now += day
		write(now, "requests_total", 0, lasting)
		l.apply(t, entry.EncodeForget(entry.Forget{Before: now}))
		f.replicated.store.Freeze()
		_, err := f.replicated.store.FlushOne()
		require.NoError(t, err)
		l.apply(t, entry.EncodeCutoff(now-minute))
	}
	write(now+minute, "requests_total", 0, lasting)
	require.EqualValues(t, lasting, f.SeriesCount())
	f.local.cardinality.Count(f.replicated.table.Load())
	l.entries = nil
	return liveHeap() - before, float64(f.SeriesCapacity(1 << 30))
}

func TestSeriesLimitIgnoresPastChurn(t *testing.T) {
	_, aged := churnCost(t, 4, 25, 1000)
	_, fresh := churnCost(t, 1, 100, 0)
	require.InEpsilon(t, fresh, aged, 0.01)
}

// BenchmarkAgeingSeries compares a state machine that has had 25,000 new series a day for a year
// with a new one that has only the survivors.
func BenchmarkAgeingSeries(b *testing.B) {
	for b.Loop() {
		freshHeap, freshLimit := churnCost(b, 1, 365*25, 0)
		heap, limit := churnCost(b, 365, 25, 1000)
		b.ReportMetric(heap/freshHeap, "heap-ratio")
		b.ReportMetric(limit/freshLimit, "limit-ratio")
	}
}
