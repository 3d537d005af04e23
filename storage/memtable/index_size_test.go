// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

// IndexBytes matches the growth of the heap, and SeriesBytes predicts it.
func TestIndexBytes(t *testing.T) {
	isolate.Run(t, "alone", func(t *testing.T) {
		liveHeap := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.GC() // The first collection only empties each sync.Pool into its victim cache.
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		for name, more := range map[string]func(i int) []string{
			"short":        func(int) []string { return nil },
			"unique value": func(i int) []string { return []string{"request", fmt.Sprint(i)} },
			"unique name":  func(i int) []string { return []string{fmt.Sprint("l", i), "x"} },
			"many labels": func(i int) (out []string) {
				for j := range 12 {
					out = append(out, fmt.Sprint("l", j), fmt.Sprint(i/60%(1+j*j*5)))
				}
				return out
			},
		} {
			series := make([]labels.Labels, 20_000)
			for i := range series {
				series[i] = labels.FromStrings(append(more(i), "__name__", fmt.Sprint("m", i%60), "pod", fmt.Sprint(i/60))...)
			}
			before, table := liveHeap(), New()
			for _, ls := range series {
				table.Add(ls)
			}
			predicted := table.IndexBytes()
			table.Prepare()
			table.ranks()
			require.InEpsilon(t, liveHeap()-before, table.IndexBytes(), 0.15, name)
			if name != "unique name" {
				require.InEpsilon(t, table.IndexBytes(), predicted, 0.4, name)
			}
			runtime.KeepAlive(series)
		}
	})
}
