// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// In these tests, sleeping in simulated time stands for computing.
const unit = timeSlice / 4

type machine struct {
	*Scheduler
	running, peak atomic.Int64
	background    sync.WaitGroup
}

func simulate(t *testing.T, slots int, f func(*testing.T, *machine)) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{Scheduler: NewScheduler(func() int { return slots })}
		f(t, m)
		m.background.Wait()
		require.Zero(t, m.used, "slots in use after all tasks have ended")
		require.Zero(t, m.Waiting())
	})
}

// compute runs a task that needs the given time, and returns how long that took.
func (m *machine) compute(o TaskOptions, work time.Duration) time.Duration {
	return m.computeWide(o, 1, work)
}

// computeWide is like compute, with up to width goroutines that each need the given time.
func (m *machine) computeWide(o TaskOptions, width int, work time.Duration) time.Duration {
	began := time.Now()
	ctx, task := m.Begin(context.Background(), o)
	defer task.End()
	var workers sync.WaitGroup
	for range task.Widen(width) {
		workers.Go(func() {
			for range work / unit {
				task.Yield(ctx)
				n := m.running.Add(1)
				for peak := m.peak.Load(); n > peak && !m.peak.CompareAndSwap(peak, n); {
					peak = m.peak.Load()
				}
				time.Sleep(unit)
				m.running.Add(-1)
			}
		})
	}
	workers.Wait()
	return time.Since(began)
}

// load starts n tasks that need a second each, and lets each of them have a turn.
func (m *machine) load(n int, o TaskOptions) {
	for range n {
		m.background.Go(func() { m.compute(o, time.Second) })
	}
	time.Sleep(time.Duration(2*n) * timeSlice)
}

func TestTasksShareTheSlots(t *testing.T) {
	simulate(t, 3, func(t *testing.T, m *machine) {
		for range 12 {
			m.background.Go(func() {
				assert.InEpsilon(t, 4*time.Second, m.compute(TaskOptions{}, time.Second), 0.02)
			})
		}
		m.background.Wait()
		require.EqualValues(t, 3, m.peak.Load())
	})
}

func TestSingleTaskNeverWaits(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		require.Equal(t, time.Second, m.computeWide(TaskOptions{}, 4, time.Second))
	})
}

func TestRulesAndShortQueriesOvertakeLongQueries(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		m.load(15, TaskOptions{})
		require.LessOrEqual(t, m.compute(TaskOptions{Rule: true}, 10*timeSlice), 11*timeSlice)
		time.Sleep(time.Second)
		require.LessOrEqual(t, m.compute(TaskOptions{}, unit), timeSlice+unit)
	})
}

func TestSlowRulesDoNotStopQueries(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		m.load(3, TaskOptions{Rule: true})
		require.Less(t, m.computeWide(TaskOptions{}, 2, 5*timeSlice), 6*longQueryDelay*timeSlice)
	})
}

func TestTaskThatDoesNotYieldLosesItsSlot(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		ctx, stuck := m.Begin(t.Context(), TaskOptions{})
		defer stuck.End()
		stuck.Yield(ctx)
		require.Equal(t, lease+time.Second, m.compute(TaskOptions{}, time.Second))
	})
}

func TestBlockedTaskHoldsNoSlot(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		var stalls atomic.Int64
		ctx, task := m.Begin(t.Context(), TaskOptions{StallTime: time.Second, Stalled: func() { stalls.Add(1) }})
		defer task.End()
		for i, wait := range []time.Duration{time.Second / 2, 2 * time.Second} {
			task.Yield(ctx)
			done := Block(ctx)
			require.Equal(t, wait, m.compute(TaskOptions{}, wait))
			done()
			time.Sleep(time.Minute)
			require.EqualValues(t, i, stalls.Load())
		}
	})
}

func TestCanceledTaskStopsWaiting(t *testing.T) {
	simulate(t, 1, func(t *testing.T, m *machine) {
		ctx, holder := m.Begin(t.Context(), TaskOptions{})
		defer holder.End()
		holder.Yield(ctx)
		ctx, cancel := context.WithTimeout(t.Context(), unit)
		defer cancel()
		ctx, task := m.Begin(ctx, TaskOptions{})
		defer task.End()
		began := time.Now()
		task.Yield(ctx)
		require.Equal(t, unit, time.Since(began))
	})
}

func TestWidenTakesOnlyIdleSlots(t *testing.T) {
	simulate(t, 4, func(t *testing.T, m *machine) {
		m.load(1, TaskOptions{})
		ctx, task := m.Begin(t.Context(), TaskOptions{})
		defer task.End()
		task.Yield(ctx)
		require.Equal(t, 3, task.Widen(8))
		require.Equal(t, 1, task.Widen(1))
		require.Equal(t, unit, m.compute(TaskOptions{}, unit))
	})
}
