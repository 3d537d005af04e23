// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// BenchmarkStarts measures the cost of start timestamps: without any, with one shared by all series
// as in a scrape, and with a different one for each series.
func BenchmarkStarts(b *testing.B) {
	const series, samples = 5000, 240
	for name, start := range map[string]func(i int) int64{
		"none": func(int) int64 { return 0 },
		"one":  func(int) int64 { return base - 5000 },
		"each": func(i int) int64 { return base - int64(i*7919%1_000_003) },
	} {
		b.Run(name, func(b *testing.B) {
			var all []labels.Labels
			for i := range series {
				all = append(all, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)))
			}
			heap := func() float64 {
				var m runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&m)
				return float64(m.HeapAlloc)
			}
			var bytes, memory float64
			for b.Loop() {
				before := heap()
				f := openFSM(b, Options{Dir: b.TempDir(), Storage: storage.Options{Manual: true}, StartTimestamps: true}, "")
				l := newLog(f)
				l.apply(b, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
				for k := range int64(samples) {
					commit(b, f, l, func(to *Batch) {
						for i, ls := range all {
							to.Series(ls)
							to.Add(storage.Sample{ST: start(i), T: base + k*15_000, V: float64(int64(i) * k)})
						}
					})
					bytes = float64(len(l.entries[len(l.entries)-1]))
					l.entries = l.entries[:0]
				}
				memory = heap() - before
			}
			b.ReportMetric(bytes/series, "log-B/sample")
			b.ReportMetric(memory/series, "heap-B/series")
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/series/samples, "ns/sample")
		})
	}
}
