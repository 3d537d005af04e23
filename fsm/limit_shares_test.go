// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

// load returns the labels of the i-th series of some load.
type load func(i int) labels.Labels

// loadOf returns a load whose label values have each # replaced by the number of the series.
func loadOf(pairs ...string) load {
	return func(i int) labels.Labels {
		b := labels.NewBuilder(labels.EmptyLabels())
		for j := 0; j < len(pairs); j += 2 {
			b.Set(pairs[j], strings.ReplaceAll(pairs[j+1], "#", fmt.Sprint(i)))
		}
		return b.Labels()
	}
}

// send writes n series in requests of 500. It returns the number of accepted series and the advice.
func (ld load) send(t *testing.T, f *FSM, l *raftLog, n int, prepare ...func(*Batch)) (accepted int, advice string) {
	var all Outcome
	for from := 0; from < n; from += 500 {
		all.Join(commit(t, f, l, func(b *Batch) {
			for i := from; i < min(n, from+500); i++ {
				b.Series(ld(i))
				for _, p := range prepare {
					p(b)
				}
				b.Add(storage.Sample{T: base, V: 1})
			}
		}))
	}
	return all.Floats, all.Advice
}

func asRule(b *Batch) { b.SetWriteOptions(entry.WriteOptions{Owner: "group"}) }

// Whatever explodes, it is named and stopped close to the limit, and everybody else keeps working.
func TestOffenderPays(t *testing.T) {
	const limit = 3000
	for name, test := range map[string]struct {
		load
		rule  bool
		blame string
		label string
	}{
		"label": {
			load:  loadOf("__name__", "requests", "job", "noisy", "user", "#"),
			blame: `job "noisy" exceeds its fair share: metric requests is growing because of label user`,
		},
		"one metric of a job": {load: loadOf("__name__", "debug", "job", "shop", "user", "#"), blame: "metric debug is growing"},
		"label without job":   {load: loadOf("__name__", "debug", "user", "#"), blame: "metric debug is growing because of label user"},
		"long label":          {load: loadOf("__name__", "debug", "job", "noisy", "sql", "#"+strings.Repeat("x", 2000)), blame: "label sql"},
		"metric name":         {load: loadOf("__name__", "m#", "job", "noisy"), blame: `job "noisy" exceeds its fair share with many metrics`},
		"name without job":    {load: loadOf("__name__", "m#"), blame: "too many metrics without a job label", label: "__name__"},
		"job label":           {load: loadOf("__name__", "requests", "job", "j#"), blame: "metric requests is growing in too many jobs"},
		"job label and name":  {load: loadOf("__name__", "m#", "job", "j#"), blame: "label job has too many new values", label: "job"},
		"label in many jobs": {load: func(i int) labels.Labels {
			return labels.FromStrings("__name__", "debug", "job", fmt.Sprint(i%200), "user", fmt.Sprint(i))
		}, blame: "metric debug is growing in too many jobs"},
		"recording rule": {load: loadOf("__name__", "user:rate", "job", "shop", "user", "#"), rule: true, blame: "rule user:rate exceeds"},
		"alerting rule":  {load: loadOf("__name__", "ALERTS", "alertname", "Slow", "user", "#"), rule: true, blame: "rule Slow exceeds"},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newSingleNode(t)
			f.LimitSeries(SeriesLimit{Bytes: NominalBytes(limit, 40*limit)})
			fits := func(ld load, n int, prepare ...func(*Batch)) {
				t.Helper()
				accepted, advice := ld.send(t, f, l, n, prepare...)
				require.Equal(t, n, accepted, advice)
			}
			// The innocent job is larger than the offender can ever become.
			fits(loadOf("__name__", "requests", "job", "shop", "pod", "old-#"), limit*6/10)
			fits(loadOf("__name__", "temperature", "room", "old-#"), 10)
			var prepare []func(*Batch)
			if test.rule {
				prepare = append(prepare, asRule)
			}
			_, advice := test.send(t, f, l, limit*3/4, prepare...)
			require.Contains(t, advice, test.blame)
			require.InDelta(t, 1.03, f.SeriesLevel(), 0.04)
			require.Len(t, f.Offenders(), 1)
			require.NotZero(t, f.Offenders()[0])
			require.Equal(t, test.label, f.Offenders()[0].Label)

			fits(loadOf("__name__", "requests", "job", "shop", "pod", "new-#"), 30)
			fits(loadOf("__name__", "temperature", "room", "new-#"), 30)
			fits(loadOf("__name__", "ALERTS", "alertname", "Down", "job", "shop", "pod", "#"), 110, asRule)
			fits(loadOf("__name__", "up", "job", "noisy", "pod", "#"), 10, (*Batch).UseSeriesReserve)
		})
	}
}

// A scrape that is abandoned at its first rejected series names the offender and leaves no trace.
func TestSeriesLimitError(t *testing.T) {
	f, l := newSingleNode(t)
	f.LimitSeries(SeriesLimit{Series: 1000})
	loadOf("__name__", "orders", "job", "shop", "pod", "#").send(t, f, l, 500)
	b, noisy := f.NewBatch(), loadOf("__name__", "requests", "job", "noisy", "user", "#")
	for i := 0; b.SeriesLimitError() == nil; i++ {
		require.LessOrEqual(t, i, 500)
		b.Series(noisy(i))
		b.Add(storage.Sample{T: base, V: 1})
	}
	require.ErrorIs(t, b.SeriesLimitError(), ErrTooManySeries)
	require.ErrorContains(t, b.SeriesLimitError(), `job "noisy" exceeds its fair share: metric requests is growing because of label user`)
	require.True(t, f.ExceedsFairShare(labels.FromStrings("job", "noisy")))
	require.False(t, f.ExceedsFairShare(labels.FromStrings("job", "shop")))
	accepted, _ := loadOf("__name__", "m", "job", "new", "pod", "#").send(t, f, l, 50)
	require.Equal(t, 50, accepted, "the offender's pending series must not block a new job")
	b.Release()
	accepted, _ = noisy.send(t, f, l, 400)
	require.Equal(t, 400, accepted)
}

// The reported memory matches the heap.
func TestSeriesMemoryIsMeasured(t *testing.T) {
	live := func() int64 {
		runtime.GC()
		runtime.GC() // Empties the pools.
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for name, ld := range map[string]load{
		"short":         loadOf("__name__", "requests", "job", "shop", "path", "/#"),
		"long":          loadOf("__name__", "cpu", "job", "kubelet", "pod", "#", "id", strings.Repeat("x", 600)),
		"unique values": loadOf("__name__", "m#", "job", "j#", "a", "#", "b", "#", "c", "#"),
		"HA pair":       loadOf("__name__", "requests", "job", "shop", "path", "/#"),
	} {
		isolate.Run(t, name, func(t *testing.T) {
			policy := memory.New()
			defer policy.Close()
			f := openFSM(t, Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}, Memory: policy}, "")
			l := newLog(f)
			before := live()
			ld.send(t, f, l, 8000, func(b *Batch) {
				if name == "HA pair" {
					b.SetReplica("a")
				}
			})
			f.local.cardinality.Count(f.replicated.table.Load())
			q, err := f.Querier(base, base) // Makes the memtable index its series.
			require.NoError(t, err)
			require.False(t, q.Select(t.Context(), true, nil, equals("job", "none")...).Next())
			require.NoError(t, q.Close())
			l.entries = nil
			reported, grown := policy.Used(memory.Series)+policy.Used(memory.HATracker), live()-before
			t.Logf("reported %d bytes, the heap grew by %d", reported, grown)
			require.InEpsilon(t, grown, reported, 0.25)

			l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
			f.local.cardinality.Count(f.replicated.table.Load())
			require.Less(t, policy.Used(memory.Series)+policy.Used(memory.HATracker), int64(1000))
		})
	}
}
