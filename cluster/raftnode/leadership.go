// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Leadership starts the leader's work when this node is elected and cancels it when the node steps
// down.
type Leadership struct {
	timeouts     Timeouts
	raft         *Raft
	life         *Lifecycle
	peers        *peers.Table
	commits      *StallTimer
	logger       *slog.Logger
	taskFailures *prometheus.CounterVec

	// Only modified before run starts.
	tasks      []*leaderTask
	beforeTerm []func()

	mu          sync.Mutex      // Protects the fields below.
	termCtx     context.Context // The context of the latest term that this node led, or nil.
	term        uint64          // The number of that term.
	termChanged chan struct{}   // Closed and replaced when termCtx changes.
}

// LeadershipConfig is what NewLeadership needs.
type LeadershipConfig struct {
	Timeouts Timeouts
	Raft     *Raft
	Life     *Lifecycle
	Peers    *peers.Table
	// Commits times the first entry of each term, so that a leader that cannot commit it counts as
	// stalled.
	Commits *StallTimer

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// NewLeadership returns a scheduler without tasks.
func NewLeadership(c LeadershipConfig) *Leadership {
	return &Leadership{
		timeouts: c.Timeouts, raft: c.Raft, life: c.Life, peers: c.Peers, commits: c.Commits, logger: c.Logger,
		taskFailures: CounterVec(c.Registerer, "deucalion_cluster_duty_failures_total", "Failed runs of periodic leader tasks.", "duty"),
		termChanged:  make(chan struct{}),
	}
}

// Start begins to lead the terms that this node wins. In each, initCluster runs before all other work,
// which starts only if it returns true. Raft must have started.
func (l *Leadership) Start(initCluster func(context.Context) bool) {
	l.life.Go(func(ctx context.Context) { l.run(ctx, initCluster) })
}

// BeforeTerm registers fn to run whenever this node becomes the leader, before any leader task and
// any function passed to WhileLeading. It must be called before Start.
func (l *Leadership) BeforeTerm(fn func()) { l.beforeTerm = append(l.beforeTerm, fn) }

// WhileLeading runs fn once for every term in which this node is the leader, until Shutdown. It
// starts fn when the local state includes every write that earlier leaders acknowledged.
//
// The context is canceled when the leadership is lost, and fn must then return. fn never runs
// concurrently on one node. It can run on two nodes at once only until the former leader notices that
// it was deposed, so its writes pass term to replication.Path.Put as their fencing term.
func (l *Leadership) WhileLeading(fn func(ctx context.Context, term uint64)) {
	l.life.Go(func(ctx context.Context) {
		for {
			termCtx, term := l.awaitTerm(ctx)
			if termCtx == nil {
				return
			}
			fn(termCtx, term)
			<-termCtx.Done()
		}
	})
}

// run calls leadTerm whenever this node becomes the leader, until ctx is done.
func (l *Leadership) run(ctx context.Context, initCluster func(context.Context) bool) {
	for {
		select {
		case <-ctx.Done():
			return
		case isLeader := <-l.raft.Get().LeaderCh():
			for isLeader {
				isLeader = l.leadTerm(ctx, initCluster)
			}
		}
	}
}

// leadTerm runs the leader tasks until the leadership is lost. It reports whether the node has
// already been elected again.
func (l *Leadership) leadTerm(ctx context.Context, initCluster func(context.Context) bool) (reelected bool) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		term, ok := l.commitTermEntry(ctx)
		if !ok {
			return
		}
		initialized := initCluster(ctx)
		if !initialized {
			return
		}
		for _, fn := range l.beforeTerm {
			fn()
		}
		l.publishTerm(ctx, term)
		for _, task := range l.tasks {
			wg.Go(func() { l.runTask(ctx, task) })
		}
	})
	select {
	case <-ctx.Done():
	case reelected = <-l.raft.Get().LeaderCh():
	}
	cancel()
	wg.Wait()
	return reelected
}

// commitTermEntry commits a command that marks the start of the term. Read indexes are valid only
// after the FSM has applied an entry of the current term, and Raft passes neither its own no-op nor
// barriers to the FSM. It returns the term of the entry, or false if the leadership was lost.
func (l *Leadership) commitTermEntry(ctx context.Context) (uint64, bool) {
	l.commits.Begin()
	defer l.commits.End(false)
	watchdog := transferWatchdog{timeouts: l.timeouts, fatal: l.life.Fatal}
	for ctx.Err() == nil && l.raft.IsLeader() {
		term := l.raft.Term()
		err := l.raft.Await(ctx, l.raft.Get().Apply(entry.EncodeTerm(rand.Uint64()), time.Second))
		if err == nil && l.raft.Term() == term { // Terms only increase, so the entry has this term.
			return term, true
		}
		watchdog.observe(err)
		timeutil.Sleep(ctx, MinBackoff)
	}
	return 0, false
}

// awaitTerm waits until this node leads a term and returns its context and its number. The context
// is nil if ctx is done first.
func (l *Leadership) awaitTerm(ctx context.Context) (context.Context, uint64) {
	for {
		l.mu.Lock()
		termCtx, term, changed := l.termCtx, l.term, l.termChanged
		l.mu.Unlock()
		if termCtx != nil && termCtx.Err() == nil {
			return termCtx, term
		}
		select {
		case <-ctx.Done():
			return nil, 0
		case <-changed:
		}
	}
}

// publishTerm hands a new term to the callers of awaitTerm.
func (l *Leadership) publishTerm(termCtx context.Context, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.termCtx, l.term = termCtx, term
	close(l.termChanged)
	l.termChanged = make(chan struct{})
}
