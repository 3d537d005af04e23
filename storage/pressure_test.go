// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// waiting takes log output, and is sent to when Freeze has to wait.
type waiting chan struct{}

func (w waiting) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("Writes wait")) {
		w <- struct{}{}
	}
	return len(p), nil
}

func (w waiting) await(t *testing.T) {
	select {
	case <-w:
	case <-time.After(deadline):
		t.Fatal("the applier does not wait")
	}
}

// stuck is a store whose flushes fail until mend is called, and whose applier waits for them: done is told when it goes on.
func stuck(t *testing.T) (x *tester, mend func(), done chan error) {
	waits := make(waiting, 1)
	var mended atomic.Bool
	x = openStore(t, Options{FreezeSamples: 1, Logger: slog.New(slog.NewTextHandler(waits, nil)), afterWrite: func(err error) error {
		if !mended.Load() {
			return errors.New("it does not work")
		}
		return err
	}})
	for i := range int64(maxFrozen) {
		x.add("a", base+i*60_000, float64(i))
	}
	done = make(chan error, 1)
	go func() { done <- x.tryAdd("a", base+int64(maxFrozen)*60_000, 1) }()
	eventually(t, "a failed flush", func() bool { return testutil.ToFloat64(x.m.flushFailures) > 0 })
	waits.await(t)
	require.Empty(t, done, "the applier waits")
	return x, func() { mended.Store(true) }, done
}

// Freeze waits when too many memtables are unflushed, and goes on when one is.
func TestBackpressure(t *testing.T) {
	x, mend, done := stuck(t)
	require.Equal(t, maxFrozen+1, strings.Count(x.all(), "="), "queries go on")
	mend()
	select {
	case err := <-done:
		require.NoError(t, err)
	case <-time.After(deadline):
		t.Fatal("the applier waits for ever")
	}
	eventually(t, "all is flushed", func() bool { return x.frozenCount() == 0 })
	require.Equal(t, maxFrozen+1, strings.Count(x.all(), "="))
	require.Positive(t, testutil.ToFloat64(x.m.stallSeconds))
}

// Delete waits when thousands of others are not worked into the blocks, and goes on when they are.
func TestBackpressureOfDeletes(t *testing.T) {
	waits := make(waiting, 1)
	var disk hungDisk
	x := openStore(t, Options{Logger: slog.New(slog.NewTextHandler(waits, nil)), onDisk: disk.use})
	x.fill("a", base, 10)
	x.freeze()
	eventually(t, "a block", func() bool { return len(x.BlockMetas()) == 1 })
	goOn := disk.hang()
	x.delete("a", base, base) // the settler waits for the disk with it
	done := make(chan error, 1)
	go func() {
		var err error
		for range maxPendingDeletes {
			err = errors.Join(err, x.Delete(base+60_000, base+60_000, named("a")))
		}
		done <- err
	}()
	waits.await(t)
	require.Empty(t, done, "the applier waits")
	require.Equal(t, "a: 2=2 3=3 4=4 5=5 6=6 7=7 8=8 9=9\n", x.all(), "queries go on")
	goOn()
	select {
	case err := <-done:
		require.NoError(t, err)
	case <-time.After(deadline):
		t.Fatal("the applier waits for ever")
	}
}

// Close ends a wait for the flusher.
func TestCloseEndsBackpressure(t *testing.T) {
	x, _, done := stuck(t)
	require.NoError(t, x.Close())
	require.ErrorIs(t, <-done, ErrClosed)
}

// Close at any moment of flushes, merges and cleans; goleak looks at the rest.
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
			t.Fatal("Clean outlives Close")
		}
	}
}

// hungDisk hangs for whoever uses it between hang and goOn.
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

func (d *hungDisk) hang() (goOn func()) {
	c := make(chan struct{})
	d.hanging.Store(&c)
	return func() {
		d.hanging.Store(nil)
		close(c)
	}
}

// While anything in the background waits for a disk that hangs, writes, deletes, imports, snapshots and queries go on: all
// that the applier does, and all that holds a lock which others need, is done in memory.
func TestNobodyWaitsForAHungDisk(t *testing.T) {
	for i, work := range []struct {
		name string
		do   func(x *tester) error
	}{
		{"flush", func(x *tester) error { _, err := x.FlushOne(); return err }},
		{"settle", func(x *tester) error { _, err := x.SettleOne(); return err }},
		{"compare", func(x *tester) error { _, err := x.CompareOne(); return err }},
		{"merge", func(x *tester) error { _, err := x.MergeOne(); return err }},
		{"clean", func(x *tester) error { return x.Clean(x.t.Context()) }},
		{"scrub", func(x *tester) error { return x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)) }},
		{"look ahead", func(x *tester) error {
			dir := filepath.Join(filepath.Dir(x.opts.Dir), "other")
			return x.LookAhead(x.t.Context(), dir, []blocks.Files{x.prepared(dir, base, 3, 1).Files})
		}},
	} {
		t.Run(work.name, func(t *testing.T) { hungDuring(t, work.do, i%2 == 0) })
	}
}

// hungDuring has the applier work while the disk hangs for work. late tells it to write into a deleted range, else to take
// a snapshot: both need another memtable.
func hungDuring(t *testing.T, work func(x *tester) error, late bool) {
	const m = int64(60_000)
	var disk hungDisk
	x := openStore(t, Options{Manual: true, onDisk: disk.use})
	dir := filepath.Dir(x.opts.Dir)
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
	require.NoError(t, x.LookAhead(t.Context(), dir, []blocks.Files{second.Files}))

	goOn := disk.hang()
	worked, served := make(chan error, 1), make(chan struct{})
	go func() { worked <- work(x) }()
	eventually(t, "the work waits for the disk", func() bool { return disk.waiting.Load() > 0 })
	go func() {
		defer close(served)
		for i := range 10 {
			x.delete(fmt.Sprint("m", i), math.MinInt64, now+3*m) // old and new samples
		}
		if !late {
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
		t.Error("somebody waits for the disk")
	}
	goOn()
	<-served
	require.NoError(t, <-worked)
}

// A disk that is full of what failed flushes left could not be flushed to any more.
func TestFailedFlushLeavesNothing(t *testing.T) {
	writes := 0
	x := openStore(t, Options{Manual: true, afterWrite: func(err error) error {
		if writes++; writes%2 == 0 && writes < 10 {
			return syscall.ENOSPC
		}
		return err
	}})
	x.fill("a", base, 10)
	x.fill("a", base+partition, 10)
	want := x.all()
	x.freeze()
	for range 4 {
		_, err := x.FlushOne()
		require.ErrorIs(t, err, syscall.ENOSPC)
		x.noLeftovers()
	}
	x.flush()
	require.Len(t, x.BlockMetas(), 2)
	require.Equal(t, want, x.all())
	x.noLeftovers()
}

func TestMarkWrite(t *testing.T) {
	// The memory of a process at an address where nothing is gives EIO to both.
	mem, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer mem.Close()
	_, written := mem.Write([]byte{1})
	_, read := mem.Read(make([]byte, 1))
	require.ErrorIs(t, written, syscall.EIO)
	require.ErrorIs(t, read, syscall.EIO)
	cleaned := errors.Join(&fs.PathError{Op: "remove", Path: "x", Err: syscall.ENOTEMPTY}, fmt.Errorf("write: %w", written))
	for _, err := range []error{written, cleaned, fmt.Errorf("sync: %w", syscall.EIO), &fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO}} {
		require.ErrorIs(t, durable.MarkWrite(err), durable.ErrWrite)
		require.ErrorIs(t, durable.MarkWrite(err), syscall.EIO)
	}
	for _, err := range []error{nil, read, syscall.ENOSPC, &fs.PathError{Op: "write", Path: "x", Err: syscall.ENOSPC}, errors.Join(read, syscall.ENOSPC)} {
		require.Equal(t, err, durable.MarkWrite(err))
	}
}

// What the disk has failed is told, and not tried again.
func TestFailedFlushIsNotRetried(t *testing.T) {
	var tries atomic.Int64
	told := make(chan error, 10)
	x := openStore(t, Options{
		OnWriteError: func(err error) { told <- err },
		afterWrite:   func(error) error { tries.Add(1); return &fs.PathError{Op: "sync", Path: "index", Err: syscall.EIO} },
	})
	x.fill("a", base, 10)
	x.freeze()
	select {
	case err := <-told:
		require.ErrorIs(t, err, durable.ErrWrite)
	case <-time.After(deadline):
		require.FailNow(t, "nobody is told")
	}
	kick(x.kickFlush)
	x.add("a", base+60*60_000, 1)
	x.freeze()
	time.Sleep(2 * retryMin) // when another failure would have been tried again
	require.EqualValues(t, 1, tries.Load())
	require.Empty(t, told)
	require.NotEmpty(t, x.all(), "queries go on")
}
