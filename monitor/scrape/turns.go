// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"golang.org/x/sync/semaphore"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// A series that is not in its scrape cache costs this node many times as much as a cached one, and a
// new series costs every node that much. If all cold scrapes ran at once, their commits would time
// out, and each would have to start over. So they take turns. A scrape asks for its turn when its
// response has arrived, so that a slow target holds none. While it waits, its target skips scrapes.

const (
	// turnBytesPerCPU limits the responses that have a turn, to about 4,000 series per CPU. Other writes
	// wait in the log behind those.
	turnBytesPerCPU = 512 << 10
	// smallResponseBytes is the size up to which a response waits only for other small ones.
	smallResponseBytes = 64 << 10
	// coldSeries is the number of uncached series from which a target with a warm cache needs a turn.
	coldSeries = 512
	// Only every cachedStride-th cached series is looked up in the storage, to save CPU time.
	cachedStride = 128
	// emptyCacheLines is the size below which a scrape cache says little about the next response.
	emptyCacheLines = 11
	// maxTurnWait is when a response is discarded, because instant queries would no longer see it.
	maxTurnWait = lookback
	// maxWaitingBytes limits the waiting responses on a node with plenty of memory.
	maxWaitingBytes = 512 << 20
	// noticeableWait is the wait from which a target is reported as waiting.
	noticeableWait = time.Second
	// slowTurn is how long a large first scrape takes in an overloaded cluster. A node notices that
	// before it would report that it cannot commit.
	slowTurn = commitStallDelay / 2
)

var errNoTurn = errors.New("scrape postponed, because the node is busy with the first scrapes of other targets; it will be repeated")

// turns admits the cold scrapes of a node, in the order of their arrival. Safe for concurrent use.
type turns struct {
	policy       *memory.Policy
	capacity     int64
	small, large *semaphore.Weighted
	waitingBytes atomic.Int64 // The size of the waiting responses.
}

func newTurns(policy *memory.Policy) *turns {
	capacity := turnBytesPerCPU * int64(cpu.Count())
	return &turns{policy: policy, capacity: capacity, small: semaphore.NewWeighted(capacity), large: semaphore.NewWeighted(capacity)}
}

// take waits for the turn of a response, and returns the function that ends it. beforeWait is called
// if the turn is not free. It fails if ctx is done, or if the waiting responses would take the memory
// that warm scrapes need.
func (t *turns) take(ctx context.Context, bytes int64, beforeWait func()) (end func(), _ error) {
	lane, weight := t.small, min(bytes, t.capacity)
	if bytes > smallResponseBytes {
		lane = t.large
	}
	end = func() { lane.Release(weight) }
	if lane.TryAcquire(weight) {
		return end, nil
	}
	beforeWait()
	waiting := t.waitingBytes.Add(bytes)
	defer t.waitingBytes.Add(-bytes)
	limit := min(t.policy.Allowance(memory.Scrapes)/4, maxWaitingBytes)
	if lane == t.small {
		limit += limit / 2 // The large responses must not keep the small ones out.
	}
	if waiting > max(limit, bytes) {
		return nil, errNoTurn
	}
	ctx, cancel := context.WithTimeout(ctx, maxTurnWait)
	defer cancel()
	if lane.Acquire(ctx, weight) != nil {
		return nil, errNoTurn
	}
	return end, nil
}

// attemptTurn is the part of an attempt that concerns its turn.
type attemptTurn struct {
	coldCache     bool          // Whether the scrape cache was empty before the scrape.
	samples, cold int           // cold estimates the series that are not cached or not stored.
	hasUnstored   bool          // Whether some cached series are not stored.
	end           func()        // Nil unless the scrape has a turn.
	waited        time.Duration // Not part of the scrape's duration.
	discarded     bool          // Whether the scrape got no turn. It then says nothing about the target.
}

// admit must be called for each sample of the response. It returns an error if the scrape needs a turn
// and gets none.
func (a *attempt) admit(x *ingest.Sample) error {
	t := &a.turn
	t.samples++
	switch {
	case x.Ref == 0:
		t.cold++
	case t.samples%cachedStride == 0 && a.scraper.lacksSeries(x.Labels):
		t.cold, t.hasUnstored = t.cold+cachedStride, true
	default:
		return nil
	}
	if t.end != nil || !t.coldCache && t.cold < coldSeries {
		return nil
	}
	return a.awaitTurn()
}

// lacksSeries reports whether a commit of ls to the log would create a series. Cached series can be
// new too, after island mode or a failed commit.
func (s *Scraper) lacksSeries(ls labels.Labels) bool {
	_, stored := s.memory.storedLabels(ls)
	return !stored && !s.agreement.Suspended()
}

func (a *attempt) awaitTurn() error {
	s, m := a.scraper, &a.meter
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	var start time.Time
	end, err := s.turns.take(ctx, int64(len(m.response())), func() {
		start = time.Now()
		s.schedule.beginWait(a, cancel)
		a.stopTracking() // A waiting response cannot crash the node.
		m.task.Release()
	})
	if !start.IsZero() {
		a.turn.waited = time.Since(start)
		m.reservation.deadline = m.reservation.deadline.Add(a.turn.waited)
	}
	if err == nil && !start.IsZero() {
		m.task.Yield(context.Background())
		err = a.startTracking()
	}
	a.turn.end = end
	if err != nil {
		a.turn.discarded = true
		return err
	}
	s.schedule.endWait(a.scheduled, len(m.response()) > smallResponseBytes)
	return nil
}

// endTurn does nothing if the scrape has no turn. a may be nil.
func (a *attempt) endTurn() {
	if a != nil && a.turn.end != nil {
		a.turn.end()
		a.turn.end = nil
	}
}

// endTurnWhenApplied ends the turn after the commit, once this node has applied the log. A follower
// would otherwise fall ever further behind, and a commit that has timed out may still be in the log.
func (a *attempt) endTurnWhenApplied() {
	if a == nil || a.turn.end == nil {
		return
	}
	defer a.endTurn()
	s := a.scraper
	if s.standing.get().Independent {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.maxStall)
	defer cancel()
	index, err := s.cluster.ReadIndex(ctx)
	if err == nil {
		_ = s.records.Wait(ctx, index) // After a timeout, the next scrape waits too.
	}
}

// beginWait records that a target waits for its turn, until endWait. cancel ends the wait of a if the
// target leaves this node.
func (s *schedule) beginWait(a *attempt, cancel context.CancelFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := a.scheduled
	t.cancelWait = cancel
	if t.waitingSince.IsZero() {
		t.waitingSince = time.Now()
	}
	if t.loop != a.loop {
		cancel()
	}
}

func (s *schedule) endWait(t *scheduledTarget, isLarge bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.waitingSince, t.cancelWait = time.Time{}, nil
	if isLarge {
		t.largeTurnSince = time.Now()
	}
}

// isWaiting must be called with schedule.mu held.
func (t *scheduledTarget) isWaiting() bool {
	return t.loop != nil && !t.waitingSince.IsZero() && time.Since(t.waitingSince) >= noticeableWait
}

// reportWaiting updates s.waiting and s.lastBusy, and logs the former. It must be called once per pulseInterval.
func (s *schedule) reportWaiting() {
	var n int64
	hasSlowTurn := false
	s.mu.Lock()
	for _, t := range s.byKey {
		if t.isWaiting() {
			n++
		}
		hasSlowTurn = hasSlowTurn || !t.largeTurnSince.IsZero() && time.Since(t.largeTurnSince) >= slowTurn
	}
	s.mu.Unlock()
	s.waiting.Store(n)
	if n > 0 || hasSlowTurn {
		s.lastBusy.Store(time.Now().UnixMilli())
	}
	switch {
	case n > 0 && s.peers.logLimiter.Allow("turns"):
		s.loggedWaiting = true
		s.logger.Info("Targets are waiting for their first scrape to be stored, because new series take much CPU time", "targets", n)
	case n == 0 && s.loggedWaiting:
		s.loggedWaiting = false
		s.logger.Info("No target is waiting for its first scrape anymore")
	}
}
