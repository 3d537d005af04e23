// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// clockSim simulates the clocks of several nodes. The test controls their offsets and when they
// poll each other.
type clockSim struct {
	t      *testing.T
	names  []string
	clocks []*Clock
	real   time.Time // The true time. Advanced by advance.
	mono   []time.Duration
	off    []time.Duration // The offset of each wall clock from the true time.
}

func newClockSim(t *testing.T, n int) *clockSim {
	w := &clockSim{t: t, real: time.UnixMilli(1_700_000_000_000), mono: make([]time.Duration, n), off: make([]time.Duration, n)}
	for i := range n {
		w.names = append(w.names, string(rune('a'+i)))
		w.clocks = append(w.clocks, nil)
		w.restart(i)
	}
	return w
}

func (w *clockSim) restart(i int) {
	w.clocks[i] = NewClock(func() time.Time { return w.real.Add(w.off[i]) })
	w.clocks[i].mono = func() time.Duration { return w.mono[i] }
}

// advance lets d pass, during which the nodes in up poll each other once a second.
func (w *clockSim) advance(d time.Duration, up ...int) {
	for ; d > 0; d -= time.Second {
		w.real = w.real.Add(time.Second)
		for i := range w.mono {
			w.mono[i] += time.Second
		}
		for _, i := range up {
			w.poll(i, up...)
		}
	}
}

func (w *clockSim) poll(i int, whom ...int) {
	var others []string
	for j, name := range w.names {
		if j != i {
			others = append(others, name)
		}
	}
	for _, j := range whom {
		if j != i {
			w.clocks[i].record(w.names[j], w.clocks[j].Times(), 0)
		}
	}
	w.clocks[i].Compare(others)
}

// require checks the offset of node i's trusted time from the true time, and whether the node
// considers its wall clock wrong.
func (w *clockSim) require(i int, trusted time.Duration, off bool) {
	w.t.Helper()
	_, got, isOff := w.clocks[i].Now()
	require.InDelta(w.t, trusted.Seconds(), got.Sub(w.real).Seconds(), 0.01, "trusted time of %s", w.names[i])
	require.Equal(w.t, off, isOff, "node %s", w.names[i])
}

func TestSingleNodeTrustsItsClock(t *testing.T) {
	w := newClockSim(t, 1)
	w.off[0] = 2 * time.Hour
	w.require(0, 2*time.Hour, false)
	w.advance(time.Second, 0)
	w.off[0] = -time.Hour
	w.require(0, -time.Hour, false)
	w.advance(time.Second, 0)
	w.require(0, -time.Hour, false)
}

func TestClockThatJumps(t *testing.T) {
	for _, n := range []int{2, 3, 4, 5} {
		for _, by := range []time.Duration{2 * time.Hour, -2 * time.Hour, 12 * time.Second, -time.Minute} {
			w := newClockSim(t, n)
			all := []int{0, 1, 2, 3, 4}[:n]
			w.advance(3*time.Second, all...)
			w.off[0] = by
			w.require(0, 0, true) // The jump is detected immediately.
			for range 60 {
				w.advance(time.Second, all...)
				w.require(0, 0, true)
				for _, i := range all[1:] {
					w.require(i, 0, false)
				}
			}
			w.off[0] = 0
			w.require(0, 0, true) // The clock counts as wrong until the next call of Compare.
			w.advance(time.Second, all...)
			w.require(0, 0, false)
		}
	}
}

func TestClockOffsetThresholds(t *testing.T) {
	w := newClockSim(t, 3)
	w.off = []time.Duration{4 * time.Second, 0, -time.Second}
	w.advance(3*time.Second, 0, 1, 2)
	w.require(0, 4*time.Second, false)
	w.require(1, 0, false)
	w.off[0] = 7 * time.Second // Disagrees with the others, but is within maxClockOffset.
	w.advance(3*time.Second, 0, 1, 2)
	w.require(0, 0, false)
	w.off[0] = 11 * time.Second
	w.advance(time.Second, 0, 1, 2)
	w.require(0, 0, true)
	w.off[0] = 9 * time.Second
	w.advance(time.Second, 0, 1, 2)
	w.require(0, 0, true) // Hysteresis keeps the clock marked as wrong.
	w.off[0] = 4 * time.Second
	w.advance(time.Second, 0, 1, 2)
	w.require(0, 4*time.Second, false)
}

// If the clocks are changed one after another, the trusted time follows the majority.
func TestClockFollowsMajority(t *testing.T) {
	w := newClockSim(t, 3)
	w.advance(3*time.Second, 0, 1, 2)
	w.off[0] = time.Hour
	w.advance(3*time.Second, 0, 1, 2)
	w.require(0, 0, true)
	w.off[1] = time.Hour
	w.advance(3*time.Second, 0, 1, 2)
	w.require(0, time.Hour, false)
	w.require(1, time.Hour, false)
	w.require(2, time.Hour, true)
}

// After a machine is suspended, its wall clock is correct, but its monotonic clock has stood still.
func TestClockAfterSuspension(t *testing.T) {
	for _, n := range []int{2, 3} {
		w := newClockSim(t, n)
		all := []int{0, 1, 2}[:n]
		w.advance(3*time.Second, all...)
		mono := w.mono[0]
		w.advance(time.Hour, all[1:]...)
		w.mono[0] = mono
		w.require(0, -time.Hour, true)
		w.poll(0) // The node has no new readings yet.
		w.require(0, -time.Hour, true)
		w.poll(0, 1)
		w.require(0, 0, false)
	}
}

// If only two of three nodes are up and they disagree, each keeps its trusted time.
func TestTwoClocksDisagree(t *testing.T) {
	w := newClockSim(t, 3)
	w.advance(3*time.Second, 0, 1, 2)
	w.advance(30*time.Second, 0, 1)
	w.off[1] = 2 * time.Hour
	w.advance(30*time.Second, 0, 1)
	w.require(0, 0, false)
	w.require(1, 0, true)
	w.advance(time.Minute, 1) // Node 1 is partitioned from all others.
	w.require(1, 0, true)
	w.restart(1) // Node 1 forgets its trusted time and adopts that of node 0.
	w.require(1, 2*time.Hour, false)
	w.advance(time.Second, 0, 1)
	w.require(0, 0, false)
	w.require(1, 0, true)
}

// Two nodes that disagree and have no trusted time yet cannot decide which one is right.
func TestTwoClocksDisagreeFromTheStart(t *testing.T) {
	w := newClockSim(t, 3)
	w.off[1] = time.Hour
	w.advance(5*time.Second, 0, 1)
	w.require(0, 0, false)
	w.require(1, time.Hour, false)
	w.advance(time.Second, 0, 1, 2)
	w.require(0, 0, false)
	w.require(1, 0, true)
}

// Expired readings and those of former members are ignored.
func TestStaleClockReadings(t *testing.T) {
	w := newClockSim(t, 3)
	w.off[1], w.off[2] = time.Hour, time.Hour
	w.clocks[0].record("b", protocol.Times{Wall: w.real.Add(time.Hour).UnixMilli()}, 0)
	w.clocks[0].record("c", protocol.Times{Wall: w.real.Add(time.Hour).UnixMilli()}, 0)
	w.clocks[0].Compare(nil)
	w.require(0, 0, false)
	w.clocks[0].record("b", protocol.Times{Wall: w.real.Add(time.Hour).UnixMilli()}, 0)
	w.clocks[0].record("c", protocol.Times{Wall: w.real.Add(time.Hour).UnixMilli()}, 0)
	w.advance(16*time.Second, 1, 2)
	w.poll(0)
	w.require(0, 0, false)
	w.poll(0, 1, 2)
	w.require(0, time.Hour, true)
}

func TestClockCompensatesForRoundTrip(t *testing.T) {
	w := newClockSim(t, 2)
	for range 3 {
		w.real, w.mono[0] = w.real.Add(2*time.Second), w.mono[0]+2*time.Second
		w.clocks[0].record("b", protocol.Times{Wall: w.real.Add(-time.Second / 2).UnixMilli()}, time.Second)
		require.Equal(t, w.real.UnixNano(), int64(w.clocks[0].readings["b"].wall+w.mono[0]))
	}
}

func TestNewest(t *testing.T) {
	for by, want := range map[time.Duration]struct{ sure, never, own time.Duration }{
		0:                {MaxAhead, MaxAhead, MaxAhead},
		2 * time.Hour:    {MaxAhead, MaxAhead + 2*time.Hour, maxClockOffset},
		-2 * time.Hour:   {MaxAhead - 2*time.Hour, MaxAhead, maxClockOffset},
		-time.Minute:     {MaxAhead - time.Minute, MaxAhead, maxClockOffset},
		20 * time.Second: {MaxAhead, MaxAhead + 20*time.Second, maxClockOffset},
		-2 * time.Second: {MaxAhead - 2*time.Second, MaxAhead, MaxAhead - 2*time.Second},
	} {
		w := newClockSim(t, 3)
		w.advance(2*time.Second, 0, 1, 2)
		w.off[0] = by
		sure, never := w.clocks[0].Newest()
		oldest, own := w.clocks[0].OwnTimes()
		require.Equal(t, []time.Duration{want.sure, want.never, want.own},
			[]time.Duration{sure.Sub(w.real), never.Sub(w.real), own.Sub(w.real)}, "clock off by %s", by)
		if by.Abs() < maxClockOffset {
			require.Zero(t, oldest)
		} else {
			require.Equal(t, -maxClockOffset, oldest.Sub(w.real), "clock off by %s", by)
		}
	}
}

// A scrape that started while the clock was wrong can be appended after it is corrected, so the
// strict bounds stay in effect for a while.
func TestOwnTimesAfterAJump(t *testing.T) {
	w := newClockSim(t, 3)
	w.advance(2*time.Second, 0, 1, 2)
	w.off[0] = -20 * time.Minute
	require.Error(t, w.clocks[0].Err())
	w.off[0] = 0
	require.NoError(t, w.clocks[0].Err())
	oldest, newest := w.clocks[0].OwnTimes()
	require.Equal(t, []time.Duration{-maxClockOffset, maxClockOffset}, []time.Duration{oldest.Sub(w.real), newest.Sub(w.real)})
	w.advance(clockProbation, 0, 1, 2)
	oldest, newest = w.clocks[0].OwnTimes()
	require.Zero(t, oldest)
	require.Equal(t, MaxAhead, newest.Sub(w.real))
}
