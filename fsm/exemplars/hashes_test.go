// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHashSetActsAsMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, size := range []int{1, 3, 12, 200} {
		keys := []uint64{0}
		for range size {
			keys = append(keys, rng.Uint64())
		}
		set := hashSet{multiplier: rng.Uint64() | 1}
		want := map[uint64]bool{}
		for range 3000 {
			h := keys[rng.IntN(len(keys))]
			switch n := rng.IntN(100); {
			case n == 0:
				set.rehash()
			case n < 35:
				set.remove(h)
				delete(want, h)
			default:
				set.add(h)
				want[h] = true
			}
			got := map[uint64]bool{}
			for _, key := range keys {
				if set.has(key) {
					got[key] = true
				}
			}
			require.Equal(t, want, got)
		}
		require.LessOrEqual(t, len(set.slots), 4*size+4)
	}
}
