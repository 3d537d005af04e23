// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOutagesFollowTimeouts(t *testing.T) {
	for _, limits := range []timeouts{
		{election: 700 * time.Millisecond, island: 15 * time.Second},
		{election: 5 * time.Second, island: 15 * time.Second},
		{election: time.Minute, island: 10 * time.Minute},
	} {
		rng := rand.New(rand.NewPCG(1, 0))
		var brief, elections, islands int
		for range 300 {
			d := limits.outage(rng)
			switch {
			case d < limits.election:
				brief++
			case d < limits.island:
				elections++
			default:
				islands++
			}
		}
		require.InDeltaSlice(t, []int{100, 100, 100}, []int{brief, elections, islands}, 25, "%+v", limits)
	}
}

// A run deposes the leader even if it has no time, and no partitions among its random faults.
func TestEveryRunDeposesTheLeader(t *testing.T) {
	for seed := range uint64(10) {
		o := Options{Seed: seed, Kinds: processFaults()}
		nemesis, err := NewNemesis(&System{}, o.Kinds, seed)
		require.NoError(t, err)
		r := &run{Options: o, nemesis: nemesis, report: newReport(o)}
		for _, want := range deposingFaults() {
			require.False(t, r.done())
			require.Equal(t, want.Name, nemesis.Next().Name)
		}
		require.True(t, r.done())
	}
}
