// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"math/rand/v2"
)

// random is a seeded source of choices.
type random struct{ *rand.Rand }

// newRandom returns one of the independent streams of a seed.
func newRandom(seed uint64, stream int) random {
	return random{rand.New(rand.NewPCG(seed, uint64(stream)))}
}

// oneIn returns true with a probability of 1/n.
func (r random) oneIn(n int) bool { return r.IntN(n) == 0 }

func oneOf[T any](r random, choices ...T) T { return choices[r.IntN(len(choices))] }
