// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"
)

func owners(members ...string) map[uint64]string {
	out := map[uint64]string{}
	for i := range 500 {
		key := xxhash.Sum64String(fmt.Sprintf("node\xffhttp://host-%d:9100/metrics", i))
		out[key] = rendezvousOwner(members, key)
	}
	return out
}

func TestOwnersAreBalanced(t *testing.T) {
	for _, members := range [][]string{{"n1", "n2", "n3"}, {"a", "b", "c", "d", "e"}, {"0f3ac1", "77d0e2", "9be04f"}} {
		count := map[string]int{}
		for _, o := range owners(members...) {
			count[o]++
		}
		require.Len(t, count, len(members))
		for m, n := range count {
			require.InEpsilon(t, 500/len(members), n, 0.2, "%s of %v", m, members)
		}
	}
}

// When a node leaves or joins, only its own targets move.
func TestMembershipChangeMovesFewTargets(t *testing.T) {
	three, two := owners("n1", "n2", "n3"), owners("n1", "n3")
	moved := 0
	for key, had := range three {
		if two[key] != had {
			require.Equal(t, "n2", had)
			moved++
		}
	}
	require.NotZero(t, moved)
	require.Equal(t, three, owners("n3", "n2", "n1"), "the order of the members must not matter")
	require.Empty(t, rendezvousOwner(nil, 1))
}

// Each step moves targets only to the returning node, and each target always has an owner.
func TestSharesMoveEachTargetOnce(t *testing.T) {
	const targets = 6400
	members := []string{"a", "b", "c"}
	previous := map[uint64]string{}
	for share := 0; share <= fullShare; share += 16 {
		a := Assignment{Members: members, Candidates: members, Shares: map[string]int{"c": share}}
		owned := 0
		for key := range uint64(targets) {
			owner := a.Owner(Target{Key: key})
			require.True(t, share == 0 || owner == previous[key] || owner == "c")
			previous[key] = owner
			if owner == "c" {
				owned++
			}
		}
		require.InDelta(t, targets/3*share/fullShare, owned, targets/50)
	}
	alone := Assignment{Members: members[2:], Candidates: members[2:], Shares: map[string]int{"c": 1}}
	require.Equal(t, "c", alone.Owner(Target{Key: 63}))
}
