// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// forSeeds runs f for n seeds, unless the environment asks for others.
func forSeeds(t *testing.T, n int, f func(t *testing.T, seed uint64)) {
	if text := os.Getenv("DEUCALION_RUNS"); text != "" {
		var err error
		n, err = strconv.Atoi(text)
		require.NoError(t, err, "DEUCALION_RUNS")
	}
	for _, seed := range testseed.List(t, n) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			f(t, seed)
		})
	}
}

func TestHAQueries(t *testing.T) {
	forSeeds(t, 15, func(t *testing.T, seed uint64) {
		newRun(t, drawScenario(seed), entry.Level).requireCorrectQueries()
	})
}

// The tolerances must be wide enough for a healthy replica that needs no deduplication.
func TestHAQueriesAcceptHealthyReplica(t *testing.T) {
	forSeeds(t, 1, func(t *testing.T, seed uint64) {
		s := drawScenario(seed)
		s.queues = s.queues[:1]
		s.faults = slices.DeleteFunc(s.faults, func(f fault) bool { return f.kind != outage })
		for i := range s.episodes {
			s.episodes[i].healthy = 0
		}
		newRun(t, s, entry.Level).requireCorrectQueries()
	})
}

// The tolerances must be tight enough to detect the faults of an election per series, which older
// log entries still use.
func TestHAQueriesDetectElectionPerSeries(t *testing.T) {
	var detected []string
	for _, seed := range []uint64{1, 4, 21} {
		for _, f := range newRun(t, drawScenario(seed), 10).compareQueries() {
			detected = append(detected, f.name())
		}
	}
	require.Subset(t, detected, []string{
		"quantile", "mean", "summary mean", // A family mixes two replicas.
		"recorded increase", // Failback to a replica with an empty disk.
		"sum",               // Lost stale markers.
		"resets",            // A counter goes back at a failover.
		"up",                // up is 0 although a replica reaches the target.
		"live gauge",        // A gap until the failover.
		"alert states",      // An alert is both pending and firing.
	})
}

// A sender loses no sample while it has no partner, even if it had one or changes its name.
func TestHALoneSender(t *testing.T) {
	forSeeds(t, 4, func(t *testing.T, seed uint64) {
		s, from := drawLoneSender(seed)
		r := newRun(t, s, entry.Level)
		r.deliverUntil(never)
		stored := r.leader.stored()
		for _, q := range r.requests {
			for _, p := range q.points {
				if _, found := find(stored[p.text], p.Sample); !found && p.T >= from && p.T < s.end {
					t.Fatalf("%s is lost\n%s%s", formatSample(p.Sample), s, r.history(p.text, span{p.T - 5*s.unit, p.T + 5*s.unit}, stored))
				}
			}
		}
		r.requireConsistent(stored)
	})
}
