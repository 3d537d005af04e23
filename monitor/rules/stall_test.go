// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const tickGroup = "groups: [{name: g, interval: 2s, rules: [{record: tick, expr: time()}]}]"

// slowQuorum takes a fixed time to confirm the leader.
type slowQuorum struct {
	Cluster
	latency time.Duration
}

func (q slowQuorum) ConfirmLeader(ctx context.Context) error {
	timeutil.Sleep(ctx, q.latency)
	return ctx.Err()
}

// requireAllTicks checks that tickGroup was evaluated in every slot of the 30 seconds before end.
func (s *failoverHarness) requireAllTicks(end time.Time) {
	s.t.Helper()
	require.Len(s.t, s.query("count_over_time(tick[30s]) == 15", end), 1)
}

func TestSlowConfirmationDropsNoEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, tickGroup)
		s.leader.stop()
		s.ruler.cluster = slowQuorum{s, 5 * time.Second}
		s.startLeader()
		time.Sleep(time.Minute)
		s.requireAllTicks(time.Now().Add(-15 * time.Second))
	})
}

func TestStalledCommitDropsNoEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, tickGroup)
		s.failCommits(func(commit int64) bool {
			if commit == 11 {
				time.Sleep(9 * time.Second)
			}
			return false
		})
		time.Sleep(33 * time.Second)
		s.requireAllTicks(time.Now().Add(-2 * time.Second / 15)) // A later slot may be waiting for its beat.
	})
}

// A slow leader does not work through the missed slots while the current one waits.
func TestCatchUpYieldsToCurrentSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, tickGroup)
		time.Sleep(5 * time.Second)
		s.leader.stop()
		time.Sleep(40 * time.Second)
		s.failCommits(func(int64) bool {
			time.Sleep(300 * time.Millisecond)
			return false
		})
		var err error
		s.leader, err = s.ruler.newTerm(t.Context(), TermOptions{}, s.config)
		require.NoError(t, err)
		current := s.slot("g", 0)
		time.Sleep(2 * time.Second)
		require.Len(t, s.query("tick == time()", current), 1)
		require.EqualValues(t, 17, testutil.ToFloat64(s.ruler.metrics.abandoned))
	})
}

// merging is a cluster with an island merge that does not end.
type merging struct{ Cluster }

func (merging) MergePending() bool { return true }

func newMergingHarness(t *testing.T, onSelect func()) *failoverHarness {
	s := newFailoverHarness(t, "groups: [{name: g, interval: 2s, rules: [{record: tick, expr: absent(input) * time()}]}]")
	s.leader.stop()
	s.ruler.cluster = merging{s.ruler.cluster}
	s.stallSelects("input", onSelect)
	s.startLeader()
	return s
}

func TestSlowReadOfFormerIslandDropsNoEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		s := newMergingHarness(t, func() {
			if reads.Add(1)%8 == 0 {
				time.Sleep(5 * time.Second)
			}
		})
		time.Sleep(50 * time.Second)
		s.requireAllTicks(time.Now().Add(-10 * time.Second))
	})
}

// Otherwise a late evaluation would delay each current one until the merge ends.
func TestGroupThatStaysSlowDuringMergeSkipsSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		s := newMergingHarness(t, func() {
			reads.Add(1)
			time.Sleep(7 * time.Second)
		})
		time.Sleep(time.Minute)
		reads.Store(0)
		before := testutil.ToFloat64(s.ruler.metrics.abandoned)
		time.Sleep(2 * time.Minute)
		require.Equal(t, before, testutil.ToFloat64(s.ruler.metrics.abandoned))
		require.GreaterOrEqual(t, reads.Load(), int64(15), "each evaluation must begin in the slot after the last one ends")
	})
}

func TestTermStartsWhileRemoteStorageHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, tickGroup)
		s.stallSelects("ALERTS_FOR_STATE", func() { time.Sleep(time.Minute) })
		start := time.Now()
		s.failOver()
		require.Zero(t, time.Since(start))
	})
}
