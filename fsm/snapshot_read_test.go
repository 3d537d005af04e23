// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

// smallHeap is a memory.Heap with a fixed limit that never collects garbage.
type smallHeap struct{ memory.Heap }

func (smallHeap) Limit() int64          { return 64 << 20 }
func (smallHeap) Live() (int64, uint64) { return 0, 0 }

// A node with little memory holds one copy of each label set while it restores a snapshot, both at
// startup and when it already has the series.
func TestRestoreHoldsLabelsOnce(t *testing.T) {
	isolate.Run(t, "alone", func(t *testing.T) {
		const series, labelSize = 1000, 8000
		leader, l := newSingleNode(t)
		for i := range series {
			put(t, leader, l, name(fmt.Sprint(strings.Repeat("x", labelSize), i)), base, 1)
		}
		leader.Publish(uint64(l.len()), 1)
		dir := persist(t, leader)
		m, err := snapshot.ReadManifest(dir)
		require.NoError(t, err)

		liveHeap := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.GC() // The first collection only empties each sync.Pool into its victim cache.
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		f := openFSM(t, Options{Memory: memory.NewWithHeap(smallHeap{})}, "")
		for _, copies := range []float64{1, 0} {
			before := liveHeap()
			table, _, samples, err := f.readSnapshot(t.Context(), dir, m, newStreamedTables())
			require.NoError(t, err)
			require.InDelta(t, copies, float64(liveHeap()-before)/(series*labelSize), 0.4)
			runtime.KeepAlive(table)
			samples.Close()
			require.NoError(t, f.Restore(dir))
		}
		require.Equal(t, dump(t, leader.Storage()), dump(t, f.Storage()))
	})
}
