// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// BenchmarkApply applies entries with one sample for each of 2000 series. It reports CPU time,
// which depends less on other load on the machine than wall time does.
func BenchmarkApply(b *testing.B) {
	for _, series := range []int{10_000, 200_000} {
		b.Run(fmt.Sprint(series), func(b *testing.B) {
			const batch = 2000
			f := newFSM(b, "")
			l := newLog(f)
			var e entry.Append
			at := int64(base)
			for i := 0; i < series; i += batch {
				commit(b, f, l, func(to *Batch) {
					for k := range batch {
						to.Series(name(fmt.Sprint("m", i+k)))
						to.Add(storage.Sample{T: at})
					}
				})
			}
			first := 1
			index := uint64(l.len())
			var spent time.Duration
			for b.Loop() {
				if first += batch; first+batch > series {
					first, at = 1, at+15_000
				}
				e.Reset()
				for k := range batch {
					e.Known.Add(chunks.HeadSeriesRef(first+k), storage.Sample{T: at + 15_000, V: float64(at>>4 + int64(k))})
				}
				encoded := e.Encode()
				index++
				begin := cpuTime()
				r := f.Apply(index, 1, encoded)
				spent += cpuTime() - begin
				require.Empty(b, r.Refused)
			}
			b.ReportMetric(float64(spent.Nanoseconds())/float64(b.N)/batch, "ns/sample")
		})
	}
}

// cpuTime returns the CPU time that the process has used so far.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
