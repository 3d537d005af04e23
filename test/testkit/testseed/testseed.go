// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package testseed chooses the seeds of randomized tests. Seeds are fixed by default (see
// fixed.go), so that CI gives every commit the same inputs. "make explore" draws new ones.
package testseed

import (
	"cmp"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Env is the environment variable that repeats one seed.
const Env = "DEUCALION_SEED"

// ExploreEnv is the environment variable that, if not empty, makes List draw new seeds.
const ExploreEnv = "DEUCALION_EXPLORE"

// List returns the seeds that t must run, and logs them. The first rule that applies wins:
//
//   - If Env is set, its value is the only seed. This repeats a failure.
//   - If ExploreEnv is set, there are n new seeds.
//   - Otherwise all regression seeds of the test come first, and fixed seeds fill the list up to n.
func List(t testing.TB, n int) []uint64 {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/")
	var seeds []uint64
	next := cmp.Or(firstSeeds[test], 1)
	switch text := os.Getenv(Env); {
	case text != "":
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s must be one non-negative integer: %v", Env, err)
		}
		seeds, n = []uint64{seed}, 1
	case os.Getenv(ExploreEnv) != "":
		next = 1 + rand.Uint64N(1e9)
	default:
		seeds = slices.Clone(regressions[test])
	}
	for ; len(seeds) < n; next++ {
		if !slices.Contains(seeds, next) {
			seeds = append(seeds, next)
		}
	}
	t.Logf("seeds %v; %s=SEED selects one; if one fails, see test/testkit/testseed/fixed.go", seeds, Env)
	return seeds
}

// Run calls f in a subtest for each seed that List returns for n = 1.
func Run(t *testing.T, f func(t *testing.T, seed uint64)) {
	t.Helper()
	for _, seed := range List(t, 1) {
		t.Run("seed="+strconv.FormatUint(seed, 10), func(t *testing.T) { f(t, seed) })
	}
}
