// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// guard stands between Raft and its disk.
//
//   - It times every write and counts the bytes.
//   - A write that fails is fatal and is never tried again: after a failed fsync nobody knows what is on disk, and
//     Raft would step down and be elected again in a loop (raft#614).
//   - A write that hangs is fatal after a deadline: the heartbeats of a leader go on while its disk hangs, so that
//     nobody replaces it and every write of the cluster hangs with it (raft#503).
//   - The log after the older retained snapshot is kept, whatever Raft's trailing rule says, so that a damaged
//     newest snapshot is only a longer replay.
//
// May shrink to the histogram and the last rule when Raft has a deadline of its own. Tests: TestGuard*.
type guard struct {
	LogStore
	options Options

	bytes   atomic.Int64 // payload written, and while replaying is set also read
	entries atomic.Int64
	replay  atomic.Bool

	mu     sync.Mutex              // protects the following
	writes map[*writeInfo]struct{} // in flight
	failed error

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	done   chan struct{}
}

// writeInfo is a write in flight. Its age is counted in rounds of the watchdog, not by the clock: a process that was
// stopped, or a virtual machine that was moved, has waited for nobody.
type writeInfo struct {
	what   string
	rounds int
}

func newGuard(log LogStore, o Options) *guard {
	g := &guard{LogStore: log, options: o, writes: make(map[*writeInfo]struct{}), done: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	go g.watch()
	return g
}

// watch looks for overdue writes.
func (g *guard) watch() {
	defer close(g.done)
	every := max(g.options.WriteTimeout/10, time.Millisecond)
	for tick := time.Tick(every); ; {
		select {
		case <-g.ctx.Done():
			return
		case <-tick:
		}
		g.mu.Lock()
		for w := range g.writes {
			w.rounds++
			if age := time.Duration(w.rounds) * every; age > g.options.WriteTimeout {
				g.failLocked(fmt.Errorf("raft %s has been hanging for %s", w.what, age))
				break
			}
		}
		g.mu.Unlock()
	}
}

// failLocked makes err the answer to every later write.
func (g *guard) failLocked(err error) {
	if g.failed != nil || g.ctx.Err() != nil {
		return
	}
	g.failed = err
	g.options.Metrics.errors.Inc()
	g.options.OnFatal(err)
}

// do runs one write under the watchdog.
func (g *guard) do(what string, write func() error) error {
	g.mu.Lock()
	if g.failed != nil {
		defer g.mu.Unlock()
		return g.failed
	}
	w := &writeInfo{what: what}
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
		err = fmt.Errorf("raft %s: %w", what, err)
		g.failLocked(err)
		return err
	}
	return g.failed // a write that came back after its deadline does not count: the process is being stopped
}

func (g *guard) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

func (g *guard) StoreLogs(ls []*raft.Log) error {
	start := time.Now()
	fault.Point(fault.LogBeforeWrite)
	err := g.do("log write", func() error {
		fault.Point(fault.LogHang)
		return g.LogStore.StoreLogs(ls)
	})
	if err != nil {
		return err
	}
	fault.Point(fault.LogAfterSync)
	g.options.Metrics.write.Observe(time.Since(start).Seconds())
	var n int64
	for _, l := range ls {
		n += int64(len(l.Data))
	}
	g.bytes.Add(n)
	g.entries.Add(int64(len(ls)))
	g.options.Metrics.bytes.Add(float64(n))
	return nil
}

// GetLog implements raft.LogStore. Raft panics when it cannot read what it is to apply, so an entry that is damaged or
// cannot be read is reported as fatal, and the answer waits for the end of the process: the next start tries again, and
// repairs or refuses the log. Only what a snapshot replaces is given up at once.
func (g *guard) GetLog(i uint64, l *raft.Log) error {
	err := g.LogStore.GetLog(i, l)
	if errors.Is(err, durable.ErrDamaged) && i <= g.options.Snapshot() {
		err = g.cutOff(i, err)
	}
	if errors.Is(err, durable.ErrDamaged) || durable.Refused(err) {
		g.mu.Lock()
		g.failLocked(err)
		g.mu.Unlock()
		select {
		case <-g.ctx.Done():
		case <-time.After(g.options.WriteTimeout):
		}
		return err
	}
	if err == nil && g.replay.Load() {
		g.bytes.Add(int64(len(l.Data)))
		g.entries.Add(1)
	}
	return err
}

// cutOff makes the log begin after an entry that is damaged and that a snapshot replaces: such entries only serve nodes that are
// behind, which get the snapshot now.
func (g *guard) cutOff(i uint64, damage error) error {
	last, err := g.LastIndex()
	if err != nil || i >= last { // Raft needs an end
		return errors.Join(damage, err)
	}
	first, err := g.FirstIndex()
	if err != nil {
		return err
	}
	if first <= i {
		g.options.Logger.Warn("Damage in the part of the Raft log that a snapshot replaces; it is cut off", "err", damage)
		if err := g.do("log truncation", func() error { return g.LogStore.DeleteRange(first, i) }); err != nil {
			return err
		}
		g.options.Metrics.heals.Inc()
	}
	return raft.ErrLogNotFound
}

// DeleteRange implements raft.LogStore. A range that reaches the end of the log is Raft's conflict resolution or the
// reset after an installed snapshot and passes; any other is compaction and is clamped.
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
	}
	err = g.do("log truncation", func() error { return g.LogStore.DeleteRange(lo, hi) })
	fault.Point(fault.LogAfterTruncate)
	return err
}

// Close ends the watchdog. Errors of writes that the closing itself causes are not fatal.
func (g *guard) Close() error {
	g.cancel()
	<-g.done
	return nil
}

// guardedStable watches the store of term and vote likewise.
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

// raftStable is for Raft alone, which panics when it cannot save its term. OnFatal ends the process in order, so only Raft's
// goroutine ends here. A term that is there already is not written again: Raft does that when it starts, on its caller's goroutine.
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

// Metrics of the log. Stores that are opened one after the other share them.
type Metrics struct {
	write  prometheus.Histogram
	errors prometheus.Counter
	bytes  prometheus.Counter
	heals  prometheus.Counter
}

// NewMetrics registers them with reg, unless that is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &Metrics{
		write: f.NewHistogram(prometheus.HistogramOpts{
			Name:    "deucalion_raft_log_write_duration_seconds",
			Help:    "Time of one durable write to the Raft log.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2.5, 14),
		}),
		errors: counter("deucalion_raft_log_errors_total", "Failed or overdue operations of the Raft log and vote stores; each is fatal."),
		bytes:  counter("deucalion_raft_log_written_bytes_total", "Payload bytes written to the Raft log."),
		heals:  counter("deucalion_raft_log_heals_total", "Repairs of the Raft log: of a tail that was sealed, and of damage that a snapshot replaces."),
	}
}
