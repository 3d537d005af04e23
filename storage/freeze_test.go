// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// Ten million series in 16 GiB must not be flushed after a few samples each.
func TestMemoryDecidesWhenAMemtableIsFull(t *testing.T) {
	const numSeries, allowance = 10_000_000, 3 << 30
	var o Options
	o.setDefaults()
	require.Greater(t, freezeSamples(o.FreezeSamples, allowance), int64(flushSamplesPerSeries*numSeries))
	require.Greater(t, freezeBytes(allowance, memtable.Usage{Fixed: 160 * numSeries}, numSeries), int64(80*numSeries))
	require.EqualValues(t, 128<<20, freezeSamples(o.FreezeSamples, memory.Unlimited))
}

func TestQuietStoreWritesEachPartitionOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, perPartition, numSeries = 3, 120, 200
		x := openManual(t)
		for i := range partitions*perPartition + 1 {
			// The series take turns, as the targets of a job do.
			for j := range numSeries {
				offset := time.Duration(j) * time.Minute / numSeries
				time.Sleep(time.Minute / numSeries)
				x.add(fmt.Sprint(j), base+(time.Duration(i)*time.Minute+offset).Milliseconds(), float64(i*i))
			}
			if i%25 == 0 {
				x.Snapshot().Release()
			}
			x.flush()
			require.Zero(t, x.compactAll())
		}
		var complete int
		for _, b := range x.blocks {
			if b.Meta().Stats.NumSamples > (perPartition-1)*numSeries {
				complete++
			}
		}
		require.Equal(t, partitions, complete)
	})
}

func TestBackfillDoesNotFreezeForEachPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := openManual(t)
		for i := range int64(100) {
			time.Sleep(time.Second)
			x.add("a", base+i*partition, 1)
		}
		require.Len(t, x.frozen, 1)
	})
}
