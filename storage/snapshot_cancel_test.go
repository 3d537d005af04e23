// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"math"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// requireCancelable calls work, cancels it once isBlocked returns true, and waits for its end.
func requireCancelable(t *testing.T, isBlocked func() bool, work func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	eventually(t, "the work blocks", isBlocked)
	cancel()
	eventually(t, "the canceled work returns", func() bool { return len(done) > 0 })
	require.ErrorIs(t, <-done, context.Canceled)
}

func persistInto(dir string, p *Snapshot) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := p.Persist(ctx, dir)
		return err
	}
}

func TestCanceledSnapshotDoesNotWaitForAFlush(t *testing.T) {
	for name, manual := range map[string]bool{"its own flush": true, "a background flush": false} {
		t.Run(name, func(t *testing.T) {
			var disk hungDisk
			x := openStore(t, Options{Manual: manual, onDisk: disk.use})
			x.fill("a", base, 10)
			want := x.all()
			func() {
				defer disk.hang()()
				x.freeze()
				p := x.Snapshot()
				defer p.Release()
				requireCancelable(t, func() bool { return disk.waiting.Load() > 0 }, persistInto(t.TempDir(), p))
			}()
			if manual {
				x.flush()
			}
			eventually(t, "the flush finishes", func() bool { return len(x.BlockMetas()) == 1 })
			x.noLeftovers()
			require.Equal(t, want, x.all())
		})
	}
}

func TestCanceledSnapshotDoesNotWaitForADeduplication(t *testing.T) {
	x := openManual(t)
	dir := filepath.Join(filepath.Dir(x.opts.Dir), "imports")
	x.beginImport(dir, x.prepared(dir, base, 10, 1))
	p := x.Snapshot()
	defer p.Release()
	b := x.blocks[0]
	b.dedup.mu.Lock() // As a running deduplication does.
	defer b.dedup.mu.Unlock()
	// Persist checks its context before it gets to the block, so a cancellation would come too early.
	requireCancelable(t, func() bool { return true }, func(ctx context.Context) error {
		_, err := p.source(ctx, p.blocks[0], nil)
		return err
	})
}

func TestCanceledEraseDoesNotWaitForACompaction(t *testing.T) {
	var disk hungDisk
	x := openStore(t, Options{Manual: true, onDisk: disk.use})
	x.fill("a", base, 10)
	x.fill("b", base, 10)
	x.freezeFlush()
	x.delete("a", math.MinInt64, math.MaxInt64)
	defer disk.hang()()
	requireCancelable(t, func() bool { return disk.waiting.Load() > 0 }, x.Erase)
}

func TestCanceledContextStopsWorkOnABlock(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.freezeFlush()
	b := x.blocks[0]
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	selector := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "job", "test")}}
	_, err := x.viewOf(b).source(ctx, Deletion{Mint: base, Maxt: base, Selectors: selector})
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, b.CacheLabels(ctx, nil), context.Canceled)
	require.ErrorIs(t, b.Files.Scrub(ctx, b.Dir(), nil), context.Canceled)
}

func TestInterruptEndsAWriteStall(t *testing.T) {
	x, _, done := stalledStore(t)
	x.Interrupt()
	eventually(t, "the write returns", func() bool { return len(done) > 0 })
	require.ErrorIs(t, <-done, ErrClosed)
}
