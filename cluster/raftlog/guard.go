// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
)

// exitWait is how long a failed read blocks Raft so that the process can exit cleanly.
const exitWait = 5 * time.Second

// guard wraps a LogStore and enforces these rules:
//
//   - Every write is timed and its bytes are counted.
//   - A failed write is fatal and is never retried. After a failed fsync the state on disk is
//     unknown, and Raft would step down and be re-elected in a loop (hashicorp/raft#614).
//   - A write that exceeds WriteTimeout, if there is one, is fatal.
//   - Entries after the older retained snapshot are kept regardless of Raft's TrailingLogs, so that
//     corruption of the newest snapshot only costs a longer replay.
//
// Tests: TestGuard*.
type guard struct {
	LogStore
	options Options

	bytes   atomic.Int64 // Payload bytes written, plus those read while replay is set.
	sizes   meanSize
	replay  atomic.Bool
	latency recentWrites
	grown   chan struct{} // See Stores.Grown.

	mu     sync.Mutex                  // Protects the fields below.
	writes map[*inflightWrite]struct{} // Writes in flight.
	failed error

	ctx    context.Context // Canceled by Close.
	cancel context.CancelFunc
	done   chan struct{}
}

// inflightWrite is a write in progress. Its age is measured in watchdog ticks rather than wall
// time, so that a suspended process or a migrated VM is not mistaken for a hung disk.
type inflightWrite struct {
	op    string
	start time.Time
	ticks int
}

func newGuard(log LogStore, o Options) *guard {
	g := &guard{LogStore: log, options: o, writes: make(map[*inflightWrite]struct{}), done: make(chan struct{})}
	g.grown = make(chan struct{}, 1)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	go g.watchdog()
	return g
}

// watchdog fails the guard when a write exceeds WriteTimeout.
func (g *guard) watchdog() {
	defer close(g.done)
	if g.options.WriteTimeout == 0 {
		return
	}
	interval := max(g.options.WriteTimeout/10, time.Millisecond)
	for tick := time.Tick(interval); ; {
		select {
		case <-g.ctx.Done():
			return
		case <-tick:
		}
		g.mu.Lock()
		for w := range g.writes {
			w.ticks++
			if age := time.Duration(w.ticks) * interval; age > g.options.WriteTimeout {
				g.failLocked(fmt.Errorf("raft %s has been hanging for %s", w.op, age))
				break
			}
		}
		g.mu.Unlock()
	}
}

// failLocked reports err as fatal and makes all later writes return it.
func (g *guard) failLocked(err error) {
	if g.failed != nil || g.ctx.Err() != nil {
		return
	}
	g.failed = err
	g.options.Metrics.errors.Inc()
	g.options.OnFatal(err)
}

// do runs one write under the watchdog. op names the write in errors.
func (g *guard) do(op string, write func() error) error {
	g.mu.Lock()
	if g.failed != nil {
		defer g.mu.Unlock()
		return g.failed
	}
	w := &inflightWrite{op: op, start: time.Now()}
	g.writes[w] = struct{}{}
	g.mu.Unlock()

	if g.options.BeforeWrite != nil {
		g.options.BeforeWrite()
	}
	err := write()

	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.writes, w)
	if err != nil {
		err = fmt.Errorf("raft %s: %w", op, err)
		g.failLocked(err)
		return err
	}
	// A write that completes after its deadline still fails, because the process is shutting down.
	return g.failed
}

func (g *guard) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

func (g *guard) StoreLogs(ls []*raft.Log) error {
	start := time.Now()
	failpoint.Point(failpoint.LogBeforeWrite)
	err := g.do("log write", func() error {
		failpoint.Point(failpoint.LogHang)
		return g.LogStore.StoreLogs(ls)
	})
	if err != nil {
		return err
	}
	failpoint.Point(failpoint.LogAfterSync)
	took := time.Since(start)
	g.latency.add(took)
	g.options.Metrics.write.Observe(took.Seconds())
	var n int64
	for _, l := range ls {
		n += int64(len(l.Data))
	}
	g.countWritten(n)
	g.sizes.add(len(ls), n)
	g.options.Metrics.bytes.Add(float64(n))
	return nil
}

func (g *guard) countWritten(bytes int64) {
	total, step := g.bytes.Add(bytes), max(int64(g.options.SegmentBytes)/2, 1)
	if total/step == (total-bytes)/step {
		return
	}
	select {
	case g.grown <- struct{}{}:
	default:
	}
}

// GetLog implements raft.LogStore. Raft panics if it cannot read an entry that it must apply, so
// GetLog reports a corrupt or unreadable entry as fatal and then blocks to let the process exit.
// The next startup either repairs the log or fails. A corrupt entry that a snapshot covers is not
// fatal and is truncated instead.
func (g *guard) GetLog(i uint64, l *raft.Log) error {
	err := g.LogStore.GetLog(i, l)
	if errors.Is(err, durable.ErrCorrupt) && i <= g.options.Snapshot() {
		err = g.truncateThrough(i, err)
	}
	if errors.Is(err, durable.ErrCorrupt) || durable.IsSystemError(err) {
		g.mu.Lock()
		g.failLocked(err)
		g.mu.Unlock()
		select {
		case <-g.ctx.Done():
		case <-time.After(cmp.Or(g.options.WriteTimeout, exitWait)):
		}
		return err
	}
	if err == nil && g.replay.Load() {
		g.bytes.Add(int64(len(l.Data)))
		g.sizes.add(1, int64(len(l.Data)))
	}
	return err
}

// truncateThrough removes the log up to and including the corrupt entry i, which a snapshot covers.
// Such entries are needed only by lagging followers, which will get the snapshot instead.
func (g *guard) truncateThrough(i uint64, cause error) error {
	last, err := g.LastIndex()
	if err != nil || i >= last { // Raft needs the last entry.
		return errors.Join(cause, err)
	}
	first, err := g.FirstIndex()
	if err != nil {
		return err
	}
	if first <= i {
		g.options.Logger.Warn("Truncating corrupt Raft log entries that are covered by a snapshot", "err", cause)
		if err := g.do("log truncation", func() error { return g.LogStore.DeleteRange(first, i) }); err != nil {
			return err
		}
		g.options.Metrics.repairs.Inc()
	}
	return raft.ErrLogNotFound
}

// DeleteRange implements raft.LogStore. A range that includes the last entry is passed through,
// because it is Raft resolving a conflict or resetting the log after InstallSnapshot. Any other
// range is log compaction and is clamped to KeepFrom.
func (g *guard) DeleteRange(lo, hi uint64) error {
	last, err := g.LastIndex()
	if err != nil {
		return err
	}
	if hi < last {
		hi = min(hi, g.options.KeepFrom())
		if hi < lo {
			return nil
		}
		g.sizes.limitWeight(last - hi)
	}
	err = g.do("log truncation", func() error { return g.LogStore.DeleteRange(lo, hi) })
	failpoint.Point(failpoint.LogAfterTruncate)
	return err
}

// Close stops the watchdog. Write errors after Close are not fatal, because closing causes them.
func (g *guard) Close() error {
	g.cancel()
	<-g.done
	return nil
}

// guardedStable applies the guard's write rules to the stable store.
type guardedStable struct {
	guard *guard
	raft.StableStore
}

func (s guardedStable) Set(k, v []byte) error {
	return s.guard.do("vote write", func() error { return s.StableStore.Set(k, v) })
}

func (s guardedStable) SetUint64(k []byte, v uint64) error {
	return s.guard.do("term write", func() error { return s.StableStore.SetUint64(k, v) })
}

// raftStable is the stable store as given to Raft, which panics if it cannot persist its term.
// OnFatal already shuts the process down cleanly, so raftStable terminates only the calling Raft
// goroutine instead. It skips writing an unchanged value, because NewRaft rewrites the term on its
// caller's goroutine, which must not be terminated.
type raftStable struct{ raft.StableStore }

func (s raftStable) SetUint64(k []byte, v uint64) error {
	if old, err := s.GetUint64(k); err == nil && old == v {
		return nil
	}
	err := s.StableStore.SetUint64(k, v)
	if err != nil && bytes.Equal(k, keyCurrentTerm) {
		runtime.Goexit()
	}
	return err
}
