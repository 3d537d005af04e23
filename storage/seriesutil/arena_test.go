// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSlicesAreEmptyDistinctAndReused(t *testing.T) {
	a := &Arena{}
	use := func() {
		defer a.Reset()
		var numbers, batch []int
		for i := range 1000 {
			numbers = Append(a, numbers, i)
			other := Take(a, &batch, 3, 10)
			if other[0] != 0 || cap(other) != 3 {
				t.Fatalf("slice %d has been used, or can grow into the next one", i)
			}
			other[0] = -1
		}
		if !slices.IsSorted(numbers) {
			t.Fatal("slices overlap")
		}
	}
	use()
	require.Zero(t, testing.AllocsPerRun(3, use))
}

func TestKeptMemoryIsBounded(t *testing.T) {
	a := &Arena{}
	require.Len(t, Make[byte](a, 5*maxSlabBytes), 5*maxSlabBytes)
	a.Reset()
	require.Len(t, slabOf[byte](a).memory, maxSlabBytes)
}
