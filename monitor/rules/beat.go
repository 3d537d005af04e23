// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// An evaluation starts on the first beat after its slot. The groups of a beat share one leadership
// check and their commits. A group that may read the results of an earlier slot waits for them, so
// that it sees what it would see in Prometheus.
//
// The groups of a beat start one after the other. Small groups that ran all at once would spend more
// time on switching between threads than on their rules, and would all finish late.

// headStart is how long a group that has not reached its commit keeps the next one waiting.
const headStart = 25 * time.Millisecond

// maxInputCommit is how long after its deadline a group still waits for the commit of its inputs.
const maxInputCommit = 250 * time.Millisecond

// evaluateOnBeat implements rules.GroupEvalIterationFunc.
func (t *term) evaluateOnBeat(ctx context.Context, g *rules.Group, slot time.Time) {
	schedule := entry.ScheduleFor(time.Now(), g.Interval())
	if g.GetEvaluationTime() > g.Interval()/2 { // It has no time to spare, and little to gain.
		schedule.Beat = time.Time{}
	}
	t.evaluate(ctx, g, slot, schedule)
}

// timetable holds the evaluations of a term that are waiting or running. The zero value is ready to
// use. Safe for concurrent use.
type timetable struct {
	mu     sync.Mutex // Protects the fields below.
	turns  []*turn
	rounds []*round // Those that have not begun.
}

// round is what the evaluations of one beat share.
type round struct {
	at      time.Time
	turns   int               // Protected by timetable.mu.
	queue   []<-chan struct{} // The same. Each is closed by the yield of one turn.
	writers entry.Writers
	checked chan struct{} // Closed when err is valid.
	err     error         // The result of the leadership check.
}

// turn is the place of one evaluation in the timetable.
type turn struct {
	group      *rules.Group
	slot       time.Time
	access     groupAccess
	released   chan struct{} // Signals that the evaluation must not wait for its beat.
	done       chan struct{}
	committing atomic.Bool

	// These fields are only used by the evaluation's goroutine.
	round    *round
	ahead    <-chan struct{} // The element of round.queue to wait for, or nil.
	yield    func()          // Lets the next evaluation start. Safe for concurrent use.
	deadline time.Time       // The end of all waits for other groups.
}

// add enters an evaluation. The caller must call remove.
func (tt *timetable) add(g *rules.Group, access groupAccess, slot time.Time, schedule entry.Schedule) *turn {
	u := &turn{
		group: g, slot: slot, access: access, deadline: schedule.Deadline,
		released: make(chan struct{}, 1), done: make(chan struct{}),
	}
	tt.mu.Lock()
	defer tt.mu.Unlock()
	tt.turns = append(tt.turns, u)
	tt.joinLocked(u, schedule.Beat)
	return u
}

func (tt *timetable) joinLocked(u *turn, at time.Time) {
	i := slices.IndexFunc(tt.rounds, func(r *round) bool { return r.at.Equal(at.Round(0)) })
	if i < 0 {
		i = len(tt.rounds)
		tt.rounds = append(tt.rounds, &round{at: at, checked: make(chan struct{})})
	}
	u.round = tt.rounds[i]
	u.round.turns++
	u.round.writers.Add(1)
	concurrent := max(runtime.GOMAXPROCS(0)/2, 1)
	u.ahead = nil
	if ahead := len(u.round.queue) - concurrent; ahead >= 0 {
		u.ahead = u.round.queue[ahead]
	}
	yielded := make(chan struct{})
	u.round.queue, u.yield = append(u.round.queue, yielded), sync.OnceFunc(func() { close(yielded) })
}

func (tt *timetable) leaveLocked(u *turn) {
	u.yield()
	u.round.turns--
	u.round.writers.Add(-1)
	tt.rounds = slices.DeleteFunc(tt.rounds, func(r *round) bool { return r.turns == 0 })
}

func (tt *timetable) remove(u *turn) {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	tt.turns = slices.DeleteFunc(tt.turns, func(other *turn) bool { return other == u })
	tt.leaveLocked(u)
	close(u.done)
}

// release starts the matching evaluations at once, and returns them.
func (tt *timetable) release(matches func(*turn) bool) []*turn {
	tt.mu.Lock()
	turns := slices.Clone(tt.turns)
	tt.mu.Unlock()
	turns = slices.DeleteFunc(turns, func(u *turn) bool { return !matches(u) })
	for _, u := range turns {
		select {
		case u.released <- struct{}{}:
		default:
		}
	}
	return turns
}

// awaitBeat waits until u may start. It returns true for the first evaluation of a round, which must
// check the leadership. No evaluation can join the round afterwards, so none relies on an old check.
func (tt *timetable) awaitBeat(ctx context.Context, u *turn) (first bool) {
	select {
	case <-time.After(time.Until(u.round.at)):
	case <-u.released:
	case <-ctx.Done():
	}
	tt.mu.Lock()
	defer tt.mu.Unlock()
	if time.Until(u.round.at) > time.Millisecond { // The other evaluations keep waiting.
		tt.leaveLocked(u)
		tt.joinLocked(u, time.Time{})
	}
	first = slices.Contains(tt.rounds, u.round)
	tt.rounds = slices.DeleteFunc(tt.rounds, func(r *round) bool { return r == u.round })
	return first
}

// awaitInputs waits for the evaluations of earlier slots on which u depends.
func (tt *timetable) awaitInputs(ctx context.Context, u *turn) {
	inputs := tt.release(func(other *turn) bool { return other.slot.Before(u.slot) && u.access.dependsOn(other.access) })
	if len(inputs) == 0 {
		return
	}
	u.yield()
	u.round.writers.Add(-1) // Their commits must not wait for this group.
	defer u.round.writers.Add(1)
	for _, input := range inputs {
		select {
		case <-input.done:
		case <-ctx.Done():
		}
	}
	// An input may have waited for other groups until just before u's deadline.
	timeout := time.After(min(maxInputCommit, u.group.Interval()/10))
	for _, input := range inputs {
		if !input.committing.Load() {
			continue
		}
		select {
		case <-input.done:
		case <-timeout:
			return
		}
	}
}

// awaitTurn returns when the rules of u may run. A partitioned leader believes for a short time that
// it is still the leader, so awaitTurn fails unless a quorum confirms it.
func (t *term) awaitTurn(ctx context.Context, s *groupState, u *turn) error {
	first := t.timetable.awaitBeat(ctx, u)
	start := time.Now()
	err := t.confirmRound(ctx, u, first)
	s.recordWait(u.group, start)
	if err != nil {
		return err
	}
	u.deadline = u.deadline.Add(time.Since(start)) // The check would be needed without the beat too.
	ctx, cancel := context.WithDeadline(ctx, u.deadline)
	defer cancel()
	if u.ahead != nil {
		select {
		case <-u.ahead:
		case <-u.released:
		case <-ctx.Done():
		}
	}
	t.timetable.awaitInputs(ctx, u)
	return nil
}

func (t *term) confirmRound(ctx context.Context, u *turn, first bool) error {
	r, start := u.round, time.Now()
	if first {
		r.err = t.ruler.confirmLeader(ctx, u.group.Interval())
		close(r.checked)
		return r.err
	}
	select {
	case <-r.checked:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	// The first group may have been interrupted, or may have a shorter interval.
	remaining := u.group.Interval() - time.Since(start)
	if r.err != nil && remaining > 0 {
		return t.ruler.confirmLeader(ctx, remaining)
	}
	return r.err
}
