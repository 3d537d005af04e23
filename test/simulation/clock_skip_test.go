// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Simulated time is only free while no timer fires, and an idle cluster has dozens of timers per
// second. synctest cannot skip timers, so skipTo postpones them in the runtime.

//go:linkname acquireBubble internal/synctest.acquire
func acquireBubble() any

//go:linkname releaseBubble internal/synctest.release
func releaseBubble(bubble any)

//go:linkname resetRuntimeTimer runtime.(*timer).reset
func resetRuntimeTimer(timer unsafe.Pointer, when, period int64) bool

const (
	// shortTimer separates heartbeats and request timeouts from the timers of periodic work.
	shortTimer = 10 * time.Second
	// overdueDelay is how long after a skip the periodic work runs that was due during the skip.
	overdueDelay = time.Second
	// quietTime is how long no old timer fires after a skip. A commit within this time renews the
	// leader's lease before any node checks it.
	quietTime = 50 * time.Millisecond
)

// skipTo advances the simulated time to end, without running any goroutine in between. A short timer
// keeps its remaining time, so that the skip causes no timeout. Any other timer that was due during
// the skip fires once, after overdueDelay.
func skipTo(end time.Time) {
	synctest.Wait() // No other goroutine changes a timer from here on.
	for _, timer := range pendingTimers() {
		due := time.Unix(0, timer.Elem().FieldByName("when").Int())
		switch remaining := time.Until(due); {
		case remaining <= shortTimer:
			due = end.Add(max(remaining, quietTime))
		case due.Before(end.Add(overdueDelay)):
			due = end.Add(overdueDelay)
		}
		resetRuntimeTimer(timer.UnsafePointer(), due.UnixNano(), timer.Elem().FieldByName("period").Int())
	}
	time.Sleep(time.Until(end))
}

// idleUntil skips the time until end. It stands in for the leader's heartbeats to the outage
// record, which would otherwise list the skip as a quorum loss. The caller must commit next.
func (w *world) idleUntil(end time.Time) {
	running := slices.IndexFunc(w.machines, func(m *machine) bool { return m.running.Load() != nil })
	w.idleThrough(w.machines[running].running.Load(), end)
}

// idleThrough is like idleUntil, and sends the heartbeat through p.
func (w *world) idleThrough(p *process, end time.Time) {
	record := kv.BindJSON[map[string]time.Time](kv.IslandRecord)
	var heartbeat kv.Changes
	record.Set(&heartbeat, map[string]time.Time{"alive": end})
	node := p.cluster
	// A heartbeat of the leader that was under way may replace this one.
	for replaced := true; replaced; {
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		err := node.Requests.Put(ctx, node.Roster.CurrentTerm(), heartbeat)
		cancel()
		require.NoError(w, err, "heartbeat at %s", time.Now().Format(time.DateTime))
		time.Sleep(quietTime) // A Raft request that is in flight would exceed its deadline.
		replaced = slices.ContainsFunc(w.machines, func(m *machine) bool {
			leader := m.running.Load()
			if leader == nil || !leader.cluster.Roster.IsLeader() || leader.cluster.Roster.CurrentTerm() != node.Roster.CurrentTerm() {
				return false
			}
			current, _, err := record.Get(leader.fsm)
			return err != nil || !current["alive"].Equal(end)
		})
	}
	skipTo(end)
}

// pendingTimers returns the timers of the bubble, as values of type *runtime.timer. It finds fields
// by name, so it panics instead of corrupting memory if a Go release changes them.
func pendingTimers() (timers []reflect.Value) {
	bubble := acquireBubble()
	defer releaseBubble(bubble)
	heap := reflect.ValueOf(bubble).Elem().FieldByName("timers").FieldByName("heap")
	for i := range heap.Len() {
		timer := heap.Index(i).FieldByName("timer")
		stopped := timer.Elem().FieldByName("when").Int() == 0
		if !stopped {
			timers = append(timers, reflect.NewAt(timer.Type().Elem(), timer.UnsafePointer()))
		}
	}
	return timers
}

func TestAgeingClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(oneDay)
		fired := make(chan time.Duration)
		for _, d := range []time.Duration{time.Millisecond, 5 * time.Second, time.Hour, 2 * oneDay} {
			time.AfterFunc(d, func() { fired <- time.Since(end) })
		}
		time.AfterFunc(time.Minute, func() { t.Error("a stopped timer has fired") }).Stop()
		skipTo(end)
		require.Zero(t, time.Since(end))
		for _, want := range []time.Duration{quietTime, overdueDelay, 5 * time.Second, oneDay} {
			require.Equal(t, want, <-fired)
		}
	})
}
