// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const scrapesPerHour = 240

func podSeries(i int) labels.Labels {
	return labels.FromStrings("__name__", "container_metric_"+strconv.Itoa(i%100), "container", "server",
		"instance", "node-"+strconv.Itoa(i/10_000), "job", "kubelet", "namespace", "production", "pod", "web-"+strconv.Itoa(i/100))
}

// storeHour stores one hour of scrapes of n series in a block, bypassing the series
// table. A third each are constants, counters and gauges that use all bits.
func storeHour(t testing.TB, f *FSM, hour int64, n int) {
	rng := rand.New(rand.NewPCG(uint64(hour), 0))
	for i := range n {
		var ref storage.Ref
		a, ls, v := f.replicated.store.Appender(), podSeries(i), 1.0
		for k := range int64(scrapesPerHour) {
			switch i % 3 {
			case 1:
				v += float64(rng.IntN(100))
			case 2:
				v = rng.Float64()
			}
			a.Append(&ref, ls, storage.Sample{T: (hour*scrapesPerHour + k) * 15_000, V: v})
		}
		require.NoError(t, a.Commit())
	}
	s := f.replicated.store.PartialSnapshot(func(_, _ int64) bool { return true })
	defer s.Release()
	require.NoError(t, s.FlushContext(t.Context()))
}

// addLiveSeries adds n series to the series table, each with one sample at base.
func addLiveSeries(t testing.TB, f *FSM, n int) {
	const perEntry = 1000
	log := [][]byte{entry.EncodeSettings(entry.Settings{OutOfOrderWindow: time.Hour})}
	for from := 0; from < n; from += perEntry {
		e := &entry.Append{}
		for i := range perEntry {
			e.Series = append(e.Series, refSeries(i, podSeries(from+i)))
			e.Fresh.Add(e.Series[i].Ref, storage.Sample{T: base, V: 1})
		}
		log = append(log, e.Encode())
	}
	applyAll(t, f, log, nil)
}

// digestCost returns the median CPU time and the allocated bytes of a digest of the first hours.
func digestCost(t testing.TB, f *FSM, hours int64, series int) (cpu time.Duration, bytes uint64) {
	used := func() (time.Duration, uint64) {
		var u syscall.Rusage
		require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano()), m.TotalAlloc
	}
	var times []time.Duration
	var sizes []uint64
	for range 3 {
		cpuBefore, bytesBefore := used()
		r, err := f.digestNow(0, hours*time.Hour.Milliseconds()-1)
		cpuAfter, bytesAfter := used()
		require.NoError(t, err)
		require.EqualValues(t, hours*scrapesPerHour*int64(series), r.Ranges[0].Samples)
		times, sizes = append(times, cpuAfter-cpuBefore), append(sizes, bytesAfter-bytesBefore)
	}
	slices.Sort(times)
	return times[1], slices.Min(sizes)
}

// BenchmarkAgeingConsistencyCheck reports the average CPU use of the hourly check for two million
// series at 15 s. The series table has its full size. The cost of the samples is scaled up from a
// twentieth of the series.
func BenchmarkAgeingConsistencyCheck(b *testing.B) {
	const series, stored, hours = 2_000_000, 100_000, 2
	for b.Loop() {
		f := newFSM(b, "")
		for hour := range int64(hours) {
			storeHour(b, f, hour, stored)
		}
		samples, sampleBytes := digestCost(b, f, hours, stored)
		addLiveSeries(b, f, series)
		table, tableBytes := digestCost(b, f, 0, 0)
		perHour := table + samples*(series/stored)/hours
		b.ReportMetric(100*perHour.Hours(), "%core")
		b.ReportMetric(float64(samples)/(stored*hours*scrapesPerHour), "ns/sample")
		b.ReportMetric(table.Seconds(), "s/table")
		b.ReportMetric(float64(sampleBytes+tableBytes), "B/check")
	}
}
