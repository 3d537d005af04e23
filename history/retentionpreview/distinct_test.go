// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDistinct(t *testing.T) {
	for _, n := range []int{0, 1, maxHashes, 1_000_000} {
		var d distinct
		for range 2 {
			rng := rand.New(rand.NewPCG(1, 1))
			for range n {
				d.add(rng.Uint64())
			}
		}
		if n <= maxHashes {
			require.EqualValues(t, n, d.count())
		}
		require.InDelta(t, n, d.count(), float64(n)/50)
		require.LessOrEqual(t, len(d.sample), maxHashes)
	}
}
