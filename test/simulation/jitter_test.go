// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

// Without this setting, Seed of math/rand does nothing.
//go:debug randseednop=0

package simulation_test

import (
	"math"
	randv1 "math/rand"
	"math/rand/v2"
	"sync"
	"testing"
	_ "unsafe" // for go:linkname

	"github.com/stretchr/testify/require"
)

// The product draws its jitter from the top-level functions of math/rand/v2, which
// test/repo/layout enforces. Raft and memberlist use those of math/rand. Seeding these two
// generators needs no hook in the product, so real nodes cannot end up with a common seed.

// globalRand is the generator of the top-level functions. Its package offers no way to seed it.
//
//go:linkname globalRand math/rand/v2.globalRand
var globalRand *rand.Rand

var jitterSource lockedSource

func init() { globalRand = rand.New(&jitterSource) }

// lockedSource is a rand.Source that is safe for concurrent use.
type lockedSource struct {
	mu  sync.Mutex
	pcg rand.PCG
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pcg.Uint64()
}

// seedJitter seeds both global generators. All nodes share them, so no two get the same numbers.
func seedJitter(seed uint64) {
	//lint:ignore SA1019 Raft and memberlist accept no other generator.
	randv1.Seed(int64(seed))
	jitterSource.mu.Lock()
	defer jitterSource.mu.Unlock()
	jitterSource.pcg.Seed(seed, math.MaxUint64) // A stream that world.rng does not use.
}

// TestJitterFollowsSeed fails if a new version of Go makes seedJitter ineffective.
func TestJitterFollowsSeed(t *testing.T) {
	for name, generate := range map[string]func() uint64{"math/rand": randv1.Uint64, "math/rand/v2": rand.Uint64} {
		draw := func(seed uint64) (n uint64) {
			inWorld(t, seed, 0, func(*world) { n = generate() })
			return n
		}
		first := draw(1)
		require.NotEqual(t, first, draw(2), name)
		require.Equal(t, first, draw(1), name)
	}
}
