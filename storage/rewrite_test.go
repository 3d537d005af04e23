// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const largeDisk = 1 << 40

// setDisk simulates a disk on which rewrites may use the given number of bytes.
func (x *tester) setDisk(available, total int64) {
	probe := func(free int64) diskbudget.Config {
		return diskbudget.Config{DiskSpace: func(string) (int64, int64, error) { return free, total, nil }}
	}
	x.compactMu.Lock()
	defer x.compactMu.Unlock()
	x.disk.Configure(probe(largeDisk))
	forFlushes := largeDisk - x.disk.Available()
	x.disk.Configure(probe(forFlushes + available))
}

// fillPartitions writes one block for each partition after base, with n series named s0, s1, ...
func (x *tester) fillPartitions(n int, partitions ...int64) {
	for _, p := range partitions {
		for i := range n {
			x.fill(fmt.Sprint("s", i), base+p*partition, 100)
		}
		x.freezeFlush()
	}
}

// The partitions 1 to 3 after base form one window, and so do 4 to 6.
func TestCompactionRespectsLimits(t *testing.T) {
	for name, limit := range map[string]func(x *tester, bytes int64){
		"free space":     func(x *tester, bytes int64) { x.setDisk(bytes, largeDisk) },
		"disk size":      func(x *tester, bytes int64) { x.setDisk(largeDisk, 16*bytes) },
		"retention size": func(x *tester, bytes int64) { x.SetRetentionSize(func() int64 { return 10 * bytes }) },
	} {
		t.Run(name, func(t *testing.T) {
			x := openManual(t)
			x.fillPartitions(50, 1, 2, 3, 5)
			want, one := x.all(), x.blocks[0].Size()
			limit(x, one)
			require.Zero(t, x.compactAll())
			limit(x, one*5/2)
			x.compactAll()
			require.Len(t, x.blocks, 3, "two of the three blocks fit")
			limit(x, 10*one)
			x.compactAll()
			require.Len(t, x.blocks, 2)
			require.Equal(t, want, x.all())
		})
	}
}

func TestPostponedCompactionResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := openStore(t, Options{})
		x.setDisk(0, largeDisk)
		x.fill("a", base+partition, 5*120)
		x.freeze()
		time.Sleep(time.Minute)
		require.Len(t, x.BlockMetas(), 5)
		x.setDisk(largeDisk, largeDisk)
		time.Sleep(time.Minute)
		require.Len(t, x.BlockMetas(), 3)
	})
}

func TestFailingCompactionDoesNotBlockOthers(t *testing.T) {
	x := openStore(t, Options{Manual: true, MaxBlockSpan: 6 * time.Hour})
	x.fillPartitions(1, 1, 2, 4, 5, 9)
	f, err := os.OpenFile(filepath.Join(x.blocks[0].Dir(), "chunks", "000001"), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = f.WriteAt([]byte("corrupt"), 20)
	require.NoError(t, errors.Join(err, f.Close()))
	for range 2 {
		_, err = x.CompactOne()
		require.ErrorContains(t, err, "checksum")
	}
	require.Equal(t, 1, x.compactAll())
}

func TestCleanWaitsForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := openManual(t)
		x.fillPartitions(100, 1)
		x.fillPartitions(2, 2)
		x.delete("s0", base, base+dayMillis)
		x.setDisk(x.blocks[0].Size()/2, largeDisk)
		done := make(chan error)
		go func() { done <- x.Clean(t.Context()) }()
		time.Sleep(time.Hour)
		require.EqualValues(t, 1, x.tombstones(), "the small block does not wait for the large one")
		x.setDisk(largeDisk, largeDisk)
		require.NoError(t, <-done)
		require.EqualValues(t, int64(math.MaxInt64), x.oldestOnDisk("s0"))
	})
}

func TestLargeDeleteFreesItsSpace(t *testing.T) {
	x := openManual(t)
	x.fillPartitions(100, 1)
	rewritesAfterDelete := func(pattern string) int {
		x.delete(pattern, base, base+dayMillis)
		_, err := x.ResolveDeletesOne()
		require.NoError(t, err)
		return x.compactAll()
	}
	require.Zero(t, rewritesAfterDelete("s0"))
	available := x.BlocksSize() / 4
	x.setDisk(available, largeDisk)
	require.Equal(t, 1, rewritesAfterDelete("s.."), "only the remaining samples need space")
	require.Zero(t, x.tombstones())
	require.Less(t, x.BlocksSize(), available)
}

// The input of a cleanup may stay pinned, so its output must not take the space of the Raft log.
func TestAutomaticCleanupDoesNotMakeTheDiskLow(t *testing.T) {
	const minFree, segment = 1 << 30, 64 << 20
	for free, rewrites := range map[int64]int{minFree + 2*segment: 1, minFree + segment: 0, minFree - 1: 1} {
		x := openManual(t)
		x.fillPartitions(100, 1)
		x.delete("s..", base, base+dayMillis)
		_, err := x.ResolveDeletesOne()
		require.NoError(t, err)
		x.disk.Configure(diskbudget.Config{
			MinFree: minFree, LogBytes: segment, DiskSpace: func(string) (int64, int64, error) { return free, largeDisk, nil },
		})
		require.Equal(t, rewrites, x.compactAll(), "with %d bytes free", free)
	}
}

func TestSparseMemtableMakesFewBlocks(t *testing.T) {
	for maxSpan, most := range map[time.Duration]int{0: 21, time.Hour: compaction.MaxNewBlocks} {
		x := openStore(t, Options{Manual: true, MaxBlockSpan: maxSpan})
		const hours = 365 * 24
		for h := range int64(hours) {
			x.add("forward", base+h*hourMillis, float64(h))
			x.add("backward", base+(hours-h)*hourMillis, float64(h))
		}
		want := x.all()
		x.freezeFlush()
		require.LessOrEqual(t, len(x.blocks), most)
		require.Equal(t, want, x.all())
		stats := x.blocks[1].Meta().Stats
		require.Greater(t, stats.NumSamples/stats.NumChunks, uint64(20), "small chunks are coalesced")
	}
}

func TestMaxBlockSpanOverridesTheRetention(t *testing.T) {
	for maxSpan, wantHours := range map[time.Duration]int64{0: 6, time.Minute: 2, 2 * time.Hour: 2, 24 * time.Hour: 18} {
		x := openStore(t, Options{Manual: true, MaxBlockSpan: maxSpan})
		x.SetCutoff(base)
		x.fillBlock(base, base+32*hourMillis, "a")
		x.compactAll()
		require.Equal(t, wantHours*hourMillis, x.widestBlock(), maxSpan)
	}
}

func TestRetentionTimeLimitsBlocksWhileTheCutoffLags(t *testing.T) {
	for _, cutoff := range []int64{NoTime, base - 1000*hourMillis} {
		for retention, wantHours := range map[time.Duration]int64{0: 26, 100 * time.Hour: 6, 200 * time.Hour: 18} {
			x := openStore(t, Options{Manual: true})
			x.SetCutoff(cutoff)
			x.SetRetentionTime(func() time.Duration { return retention })
			for from := int64(base); from < base+32*hourMillis; from += 2 * hourMillis {
				x.fillBlock(from, from+2*hourMillis, "a")
			}
			x.compactAll()
			// A block ends just after its last sample, which is at the start of an hour.
			require.Equal(t, (wantHours-1)*hourMillis+1, x.widestBlock(), retention)
		}
	}
}
