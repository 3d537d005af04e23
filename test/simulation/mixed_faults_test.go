// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestMixedFaults injects the main kinds of faults once. Unlike a short random run, it is certain
// to check the linearizability of reads from a deposed leader.
func TestMixedFaults(t *testing.T) {
	named := func(name string) fault {
		i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
		require.NotEqual(t, -1, i, "unknown fault %q", name)
		return faults[i]
	}
	plan := []fault{
		untilDeposed(named("leader partitioned")),
		named("kill"),
		named("transfers"),
		named("power loss on all machines"),
		untilDeposed(named("leader cannot send")),
		named("clock jump"),
		named("full disk"),
		named("lost disk"),
		untilDeposed(named("leader cannot receive")),
		named("query of death"),
		named("replaced machine"),
	}
	inWorld(t, 1, len(plan), func(w *world) {
		w.runFaults(indexes(len(plan)), func(i int) {
			w.awaitProgress()
			w.awaitHealthy()
			w.injectOneOf(plan[i:i+1], w.rng(0, i), i)
		})
	})
}

// untilDeposed makes a fault last until a follower has been the leader for two seconds.
func untilDeposed(f fault) fault {
	leads := func(m *machine) bool { return m.running.Load().cluster.Roster.IsLeader() }
	return fault{f.name, f.weight, func(s *injection) {
		require.True(s.w, leads(s.leader), "no leader before the fault")
		f.do(s)
		for start := time.Now(); !slices.ContainsFunc(s.followers, leads); time.Sleep(100 * time.Millisecond) {
			require.Less(s.w, time.Since(start), time.Minute, "the leader was not replaced")
		}
		s.duration = 2 * time.Second
	}}
}
