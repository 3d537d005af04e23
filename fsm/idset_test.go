// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSetMatchesBitmap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	draw := func() (s idSet, bits uint64) {
		var b idSetBuilder
		for range rng.IntN(100) {
			id := rng.Uint64N(64)
			b.Add(id)
			bits |= 1 << id
		}
		return b.Set(), bits
	}
	check := func(bits uint64, s idSet) {
		var want []uint64
		var canonical idSetBuilder
		for id := range uint64(64) {
			require.Equal(t, bits>>id&1 == 1, s.Has(id))
			if s.Has(id) {
				want = append(want, id)
				canonical.Add(id)
			}
		}
		require.Equal(t, canonical.Set().Append(nil), s.Append(nil))
		decoded, err := decodeIDSet(s.Append(nil))
		require.NoError(t, err)
		require.Equal(t, want, slices.Collect(decoded.All()))
	}
	for range 500 {
		a, aBits := draw()
		b, bBits := draw()
		check(aBits|bBits, a.With(b))
		check(aBits&^bBits, a.Without(b))
		check(aBits, a)
	}
	_, err := decodeIDSet([]byte{1})
	require.Error(t, err)
}
