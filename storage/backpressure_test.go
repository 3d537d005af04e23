// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// stallLog is a log writer that receives a value whenever a write stall is logged.
type stallLog chan struct{}

func (w stallLog) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("Write stall")) {
		w <- struct{}{}
	}
	return len(p), nil
}

func (w stallLog) await(t *testing.T) {
	select {
	case <-w:
	case <-time.After(deadline):
		t.Fatal("writes did not stall")
	}
}

// stalledStore returns a store whose flushes fail until repair is called, with a write stalled on
// them. done receives the result of that write.
func stalledStore(t *testing.T) (x *tester, repair func(), done chan error) {
	waits := make(stallLog, 1)
	var repaired atomic.Bool
	x = openStore(t, Options{FreezeSamples: 1, Logger: slog.New(slog.NewTextHandler(waits, nil)), afterWrite: func(err error) error {
		if !repaired.Load() {
			return errors.New("injected flush error")
		}
		return err
	}})
	for i := range int64(maxFrozen) {
		x.add("a", base+i*60_000, float64(i))
	}
	done = make(chan error, 1)
	go func() { done <- x.tryAdd("a", base+int64(maxFrozen)*60_000, 1) }()
	eventually(t, "a failed flush", func() bool { return testutil.ToFloat64(x.metrics.flushFailures) > 0 })
	waits.await(t)
	require.Empty(t, done, "the write must be stalled")
	return x, func() { repaired.Store(true) }, done
}

// Writes stall when too many memtables are unflushed, and resume after a flush.
func TestBackpressure(t *testing.T) {
	x, repair, done := stalledStore(t)
	require.Equal(t, maxFrozen+1, strings.Count(x.all(), "="), "queries must keep working")
	repair()
	select {
	case err := <-done:
		require.NoError(t, err)
	case <-time.After(deadline):
		t.Fatal("the write did not resume")
	}
	eventually(t, "all memtables are flushed", func() bool { return x.frozenCount() == 0 })
	require.Equal(t, maxFrozen+1, strings.Count(x.all(), "="))
	require.Positive(t, testutil.ToFloat64(x.metrics.stallSeconds))
}

// Delete stalls when too many deletes are unresolved, and resumes once they are resolved.
func TestBackpressureOfDeletes(t *testing.T) {
	waits := make(stallLog, 1)
	var disk hungDisk
	x := openStore(t, Options{Logger: slog.New(slog.NewTextHandler(waits, nil)), onDisk: disk.use})
	x.fill("a", base, 10)
	x.freeze()
	eventually(t, "a block", func() bool { return len(x.BlockMetas()) == 1 })
	resume := disk.hang()
	x.delete("a", base, base) // Resolving this delete hangs on the disk.
	done := make(chan error, 1)
	go func() {
		var err error
		for range maxPendingDeletes {
			err = errors.Join(err, x.Delete(base+60_000, base+60_000, named("a")))
		}
		done <- err
	}()
	waits.await(t)
	require.Empty(t, done, "the deletes must be stalled")
	require.Equal(t, "a: 2=2 3=3 4=4 5=5 6=6 7=7 8=8 9=9\n", x.all(), "queries must keep working")
	resume()
	select {
	case err := <-done:
		require.NoError(t, err)
	case <-time.After(deadline):
		t.Fatal("the deletes did not resume")
	}
}

// Close ends a write stall.
func TestCloseEndsBackpressure(t *testing.T) {
	x, _, done := stalledStore(t)
	require.NoError(t, x.Close())
	require.ErrorIs(t, <-done, ErrClosed)
}

// Close is safe at any point during flushes, compactions and tombstone cleanups. goleak checks that
// no goroutine is left.
func TestCloseWhileWorking(t *testing.T) {
	for i := range 15 {
		x := openStore(t, Options{FreezeSamples: 30})
		for k := range int64(100 + 20*i) {
			x.add("a", base+k*partition/10, 1)
		}
		x.delete("a", base, base+partition)
		cleaned := make(chan error, 1)
		go func() { cleaned <- x.Clean(t.Context()) }()
		require.NoError(t, x.Close())
		select {
		case <-cleaned:
		case <-time.After(deadline):
			t.Fatal("Clean did not return after Close")
		}
	}
}

// hungDisk blocks all disk access from the call to hang until the function that hang returns is
// called.
type hungDisk struct {
	hanging atomic.Pointer[chan struct{}]
	waiting atomic.Int64
}

func (d *hungDisk) use() {
	if c := d.hanging.Load(); c != nil {
		d.waiting.Add(1)
		defer d.waiting.Add(-1)
		<-*c
	}
}

func (d *hungDisk) hang() (resume func()) {
	c := make(chan struct{})
	d.hanging.Store(&c)
	return func() {
		d.hanging.Store(nil)
		close(c)
	}
}

// Writes, deletes, imports, snapshots and queries keep working while background work is blocked on
// a hung disk. This holds because neither the apply goroutine nor the holder of a lock that others
// need does disk I/O.
func TestHungDiskDoesNotBlockForeground(t *testing.T) {
	for i, work := range []struct {
		name string
		do   func(x *tester) error
	}{
		{"flush", func(x *tester) error { _, err := x.FlushOne(); return err }},
		{"settle", func(x *tester) error { _, err := x.ResolveDeletesOne(); return err }},
		{"compare", func(x *tester) error { _, err := x.DeduplicateOne(); return err }},
		{"merge", func(x *tester) error { _, err := x.CompactOne(); return err }},
		{"clean", func(x *tester) error { return x.Clean(x.t.Context()) }},
		{"scrub", func(x *tester) error { return x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)) }},
		{"preload", func(x *tester) error {
			dir := filepath.Join(filepath.Dir(x.opts.Dir), "other")
			return x.PreloadImport(x.t.Context(), dir, []blocks.Files{x.prepared(dir, base, 3, 1).Files})
		}},
	} {
		t.Run(work.name, func(t *testing.T) { hungDuring(t, work.do, i%2 == 0) })
	}
}

// hungDuring runs the operations of the apply goroutine while work is blocked on the disk. It
// always writes into a deleted range and, unless skipSnapshot is set, takes a snapshot first.
// Either one rotates the memtable.
func hungDuring(t *testing.T, work func(x *tester) error, skipSnapshot bool) {
	const m = int64(60_000)
	var disk hungDisk
	x := openStore(t, Options{Manual: true, onDisk: disk.use})
	dir := filepath.Join(filepath.Dir(x.opts.Dir), "imports") // Blocks beside live/ would count as migrated.
	for b := range int64(4) {
		for i := range 10 {
			x.fill(fmt.Sprint("m", i), base+b*partition, 3)
		}
		x.freezeFlush()
	}
	first, second := x.prepared(dir, base, 10, -5), x.prepared(dir, base, 10, -6)
	x.beginImport(dir, first)
	x.delete("m0", math.MinInt64, math.MaxInt64)
	now := base + 5*partition
	x.fill("m1", now, 3)
	x.freeze()
	x.fill("m1", now+3*m, 3)
	x.fill("m2", now+3*m, 3)
	require.NoError(t, x.PreloadImport(t.Context(), dir, []blocks.Files{second.Files}))

	resume := disk.hang()
	worked, served := make(chan error, 1), make(chan struct{})
	go func() { worked <- work(x) }()
	eventually(t, "the background work blocks on the disk", func() bool { return disk.waiting.Load() > 0 })
	go func() {
		defer close(served)
		for i := range 10 {
			x.delete(fmt.Sprint("m", i), math.MinInt64, now+3*m) // Covers both old and new samples.
		}
		if !skipSnapshot {
			defer x.Snapshot().Release()
		}
		x.add("m1", now+2*m, 7)
		x.add("m1", now+6*m, 8)
		x.beginImport(dir, second)
		x.SetCutoff(base + 1)
		got, found, err := x.Lookup(nil, series("m1"), now+2*m)
		assert.Equal(t, []any{7.0, true, nil}, []any{got.V, found, err})
		assert.Equal(t, "m1: 602=7 604=1 605=2 606=8\nm2: 604=1 605=2\n", x.between(now, math.MaxInt64))
	}()
	select {
	case <-served:
	case <-time.After(deadline):
		t.Error("a foreground operation blocked on the disk")
	}
	resume()
	<-served
	require.NoError(t, <-worked)
}
