// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestExplore checks the promises under random faults.
func TestExplore(t *testing.T) {
	runs, err := strconv.Atoi(cmp.Or(os.Getenv("DEUCALION_RUNS"), "30"))
	require.NoError(t, err)
	for _, seed := range testseed.List(t, runs) {
		for _, nodes := range []int{3, 5} {
			blocks := generate(seed, nodes)
			_, broken := play(t, blocks)
			if broken != "" {
				file, _ := play(t, shrink(t, blocks, broken))
				t.Fatalf("seed %d, %d nodes: %s. To replay it, save this in testdata:\n\n%s", seed, nodes, broken, file)
			}
		}
	}
}

// A seed always gives the same run, and its output is a scenario file that gives that run again.
func TestExplorationReplays(t *testing.T) {
	for _, seed := range testseed.List(t, 3) {
		first, _ := play(t, generate(seed, 5))
		second, _ := play(t, generate(seed, 5))
		require.Equal(t, first, second)
		datadriven.RunTestFromString(t, first, newScenario(t).runDirective)
	}
}

// generate returns the blocks of a scenario. Short waits let the faults overlap with the reactions
// to earlier ones, and long waits let the promises fall due.
func generate(seed uint64, nodes int) []string {
	r := rand.New(rand.NewPCG(seed, uint64(nodes)))
	blocks := []string{fmt.Sprintf("start nodes=%d series=%s", nodes, pick(r, "1000", "600000"))}
	for range 2 {
		for range 3 + r.IntN(2*nodes) {
			wait := pick(r, "500ms", "2s", "6s", "12s", "16s", "40s", "40s")
			blocks = append(blocks, randomFault(r, nodes)+"\nadvance "+wait)
		}
		blocks = append(blocks, "heal\nadvance 70s")
	}
	return blocks
}

func randomFault(r *rand.Rand, nodes int) string {
	var shuffled []string
	for _, i := range r.Perm(nodes) {
		shuffled = append(shuffled, fmt.Sprint("n", i+1))
	}
	one := shuffled[0]
	others := strings.Join(shuffled[1:2+r.IntN(nodes-1)], " ")
	some := pick(r, one, one, others)
	return pick(r,
		"crash "+some, "restart "+some,
		"freeze "+some, "thaw "+others,
		"isolate "+some, "connect "+others,
		"cut "+one+" "+others, "cut "+one+" "+shuffled[1],
		"fill "+others, "free "+some,
		"lag "+one, "catch-up "+others,
		"stall", "resume",
		"delay "+pick(r, "1s", "3s")+" "+some,
		"elect "+one,
	)
}

func pick(r *rand.Rand, choices ...string) string { return choices[r.IntN(len(choices))] }

// play runs blocks until a promise is broken, and returns them as a scenario file.
func play(t *testing.T, blocks []string) (file, broken string) {
	s := newScenario(t)
	var played []string
	for _, block := range blocks {
		played = append(played, block+"\n----\n"+s.runBlock(block))
		if s.broken != "" {
			break
		}
	}
	return strings.Join(played, "\n"), s.broken
}

// shrink removes the blocks without which the same promise is still broken.
func shrink(t *testing.T, blocks []string, broken string) []string {
	for i := len(blocks) - 1; i > 0; i-- {
		shorter := slices.Concat(blocks[:i], blocks[i+1:])
		_, stillBroken := play(t, shorter)
		if stillBroken == broken {
			blocks = shorter
		}
	}
	return blocks
}
