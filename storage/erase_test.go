// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

func TestCleanRemovesLabelValues(t *testing.T) {
	x := openManual(t)
	x.fill("kept", base, 10)
	x.fill("leaked", base, 10)
	x.freezeFlush()
	require.NotEmpty(t, fileWith(t, x.opts.Dir, "leaked"))
	x.delete("leaked", math.MinInt64, math.MaxInt64)
	want := x.all()
	require.NoError(t, x.Clean(t.Context()))
	x.noLeftovers()
	require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.Equal(t, want, x.all())
}

// Each block of a flush gets the symbols of the whole memtable, so a block without tombstones can have
// the labels of a deleted series.
func TestEraseRemovesSymbolsOfOtherBlocks(t *testing.T) {
	x := openManual(t)
	x.fill("leaked", base, 10)
	x.fill("early", base, 10)
	x.fill("late", base+partition, 10)
	x.freezeFlush()
	before := x.BlockMetas()
	require.Len(t, before, 2)
	require.NoError(t, x.Erase(t.Context()))
	require.Equal(t, before, x.BlockMetas(), "a symbol that another block uses is no reason for a rewrite")

	x.delete("leaked", math.MinInt64, math.MaxInt64)
	want := x.all()
	require.NoError(t, x.Clean(t.Context()))
	x.noLeftovers()
	require.NotEmpty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.NoError(t, x.Erase(t.Context()))
	x.noLeftovers()
	require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.Equal(t, want, x.all())
}

// leakedStore returns a store with three blocks, each of which has a deleted series.
func leakedStore(t *testing.T, o Options) *tester {
	o.Manual = true
	x := openStore(t, o)
	for i := range int64(3) {
		x.fill("kept", base+i*partition, 10)
		x.fill("leaked", base+i*partition, 10)
		x.freezeFlush()
	}
	x.delete("leaked", math.MinInt64, math.MaxInt64)
	return x
}

// A scrub keeps neither the block that it is reading nor later ones on the disk.
func TestScrubReleasesReplacedBlocks(t *testing.T) {
	var diskUses atomic.Int64
	x := leakedStore(t, Options{onDisk: func() { diskUses.Add(1) }})
	before := diskUses.Load()
	slow := rate.NewLimiter(rate.Every(time.Hour), blocks.ReadSize)
	slow.AllowN(time.Now(), blocks.ReadSize)
	done := make(chan error, 1)
	go func() { done <- x.scrub(slow) }()
	eventually(t, "the scrub starts", func() bool { return diskUses.Load() > before })

	require.NoError(t, x.Erase(t.Context()))
	x.noLeftovers()
	require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.NoError(t, <-done)
}

// A catch-up reinstalls the blocks that the node keeps, and the running scrub must still verify them.
func TestScrubVerifiesReinstalledBlocks(t *testing.T) {
	var disk hungDisk
	x, _ := storeWithCorruption(t, Options{Manual: true, onDisk: disk.use}, chunksFile)
	dir, p := t.TempDir(), x.Snapshot()
	files, err := p.Persist(t.Context(), dir)
	require.NoError(t, err)
	p.Release()
	content, err := x.Load(dir, files)
	require.NoError(t, err)

	resume := disk.hang()
	done := make(chan error, 1)
	go func() { done <- x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)) }()
	eventually(t, "the scrub starts", func() bool { return disk.waiting.Load() > 0 })
	x.ResetAt(0, content, NoTime, nil)
	resume()
	require.ErrorIs(t, <-done, durable.ErrCorrupt)
}

func TestUninstalledBlocksAreListedUntilTheirReadersEnd(t *testing.T) {
	query := func(x *tester, mint int64) func() {
		q, err := x.Querier(mint, math.MaxInt64)
		require.NoError(x.t, err)
		return func() { require.NoError(x.t, q.Close()) }
	}
	for name, open := range map[string]func(x *tester) (end func()){
		"query":    func(x *tester) func() { return query(x, base) },
		"snapshot": func(x *tester) func() { return x.Snapshot().Release },
		"query of a memtable that is flushed later": func(x *tester) func() {
			x.fill("leaked", base+3*partition, 10)
			end := query(x, base+3*partition)
			x.delete("leaked", math.MinInt64, math.MaxInt64)
			x.freezeFlush()
			return end
		},
	} {
		t.Run(name, func(t *testing.T) {
			x := leakedStore(t, Options{})
			require.Empty(t, x.UninstalledBlocks())
			end := sync.OnceFunc(open(x))
			defer end()
			require.NoError(t, x.Erase(t.Context()))
			require.NotEmpty(t, fileWith(t, x.opts.Dir, "leaked"))
			require.NotEmpty(t, x.UninstalledBlocks())
			end()
			eventually(t, "the blocks are removed", func() bool { return len(x.UninstalledBlocks()) == 0 })
			require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
		})
	}
}
