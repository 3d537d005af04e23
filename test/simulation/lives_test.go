// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/testseed"
)

const (
	envSeed    = "DEUCALION_SIMULATION_SEED"
	envFaults  = "DEUCALION_SIMULATION_FAULTS"  // a number: so many; a list: these
	envOutages = "DEUCALION_SIMULATION_OUTAGES" // not empty: the faults are outages
	envLives   = "DEUCALION_SIMULATION_LIVES"

	lifeFaults   = 250 // about an hour
	outageFaults = 10  // about half an hour
	// faultMark is in the line that a life writes before each of its faults.
	faultMark = " fault: "
	// shrinkTime bounds the search for a shorter life that fails too.
	shrinkTime = 5 * time.Minute
)

// TestLife is one life, which TestLives gives a process of its own.
func TestLife(t *testing.T) {
	seed, faults := testseed.List(t, envSeed, 1)[0], list(20)
	if s := os.Getenv(envFaults); s != "" {
		faults = nil
		for _, f := range strings.Split(s, ",") {
			i, err := strconv.Atoi(f)
			require.NoError(t, err, envFaults)
			faults = append(faults, i)
		}
		if len(faults) == 1 && !strings.Contains(s, ",") {
			faults = list(faults[0])
		}
	}
	live(t, seed, faults)
}

// lifeCount returns the number of lives that a test runs.
func lifeCount(t *testing.T) int {
	t.Helper()
	if s := os.Getenv(envLives); s != "" {
		lives, err := strconv.Atoi(s)
		require.NoError(t, err, envLives)
		return lives
	}
	if testing.Short() {
		return 1
	}
	return 2
}

// seeds yields the seeds of the lives that a test runs one after the other, until one fails.
func seeds(t *testing.T) iter.Seq[uint64] { return seedsOfLongLives(t, 1) }

// seedsOfLongLives is like seeds for a test whose life takes as long as cost ordinary lives.
func seedsOfLongLives(t *testing.T, cost int) iter.Seq[uint64] {
	t.Helper()
	all := testseed.List(t, envSeed, (lifeCount(t)+cost-1)/cost)
	return func(yield func(uint64) bool) {
		for _, seed := range all {
			t.Logf("seed %d", seed)
			if !yield(seed) || t.Failed() {
				return
			}
		}
	}
}

// list is 0 to n-1.
func list(n int) (out []int) {
	for i := range n {
		out = append(out, i)
	}
	return out
}

// TestLives runs many lives, as many at once as there are processors.
func TestLives(t *testing.T) { manyLives(t, lifeFaults) }

// TestOutages does so with lives in which the majority is lost again and again.
func TestOutages(t *testing.T) {
	t.Setenv(envOutages, "yes")
	manyLives(t, outageFaults)
}

func manyLives(t *testing.T, faults int) {
	t.Helper()
	all := testseed.List(t, envSeed, lifeCount(t))
	var wait sync.WaitGroup
	work := make(chan uint64)
	for range runtime.NumCPU() {
		wait.Go(func() {
			for seed := range work {
				if ok, out := run(t.Context(), seed, list(faults)); ok {
					t.Logf("seed %d: %s", seed, strings.Join(reports(out), "; "))
				} else {
					t.Errorf("seed %d fails:\n%s\n%s", seed, strings.Join(reports(out), "\n"), shorter(t, seed, out))
				}
			}
		})
	}
	for _, seed := range all {
		if t.Failed() {
			break
		}
		work <- seed
	}
	close(work)
	wait.Wait()
}

// run lets a process live through some faults.
func run(ctx context.Context, seed uint64, faults []int) (ok bool, out string) {
	text := strings.Trim(strings.ReplaceAll(fmt.Sprint(faults), " ", ","), "[]")
	if len(faults) == 1 {
		text += "," + text // one fault, not so many
	}
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run", "^TestLife$", "-test.v", "-test.timeout", "15m")
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400", fmt.Sprintf("%s=%d", envSeed, seed), envFaults+"="+text)
	var b bytes.Buffer
	cmd.Stdout, cmd.Stderr = &b, &b
	return cmd.Run() == nil, b.String()
}

var reportLine = regexp.MustCompile(`(?m)^ +\w+_test\.go:\d+: (.*)$|^(panic: .*)$`)

// reports are the first lines of what a life has told, but for its faults.
func reports(out string) (lines []string) {
	for _, m := range reportLine.FindAllStringSubmatch(out, -1) {
		if line := m[1] + m[2]; !strings.Contains(line, faultMark) {
			lines = append(lines, line)
		}
	}
	return lines[:min(len(lines), 20)]
}

// shorter looks for fewer faults after which the life fails too, by leaving out ever smaller parts, and tells how to repeat it.
func shorter(t *testing.T, seed uint64, out string) string {
	faults := list(min(lifeFaults, strings.Count(out, faultMark)))
	ctx, cancel := context.WithTimeout(t.Context(), shrinkTime)
	defer cancel()
	for part := len(faults) / 2; part > 0 && ctx.Err() == nil; part /= 2 {
		for from := 0; from < len(faults) && len(faults) > 1; {
			fewer := slices.Delete(slices.Clone(faults), from, min(from+part, len(faults)))
			if ok, _ := run(ctx, seed, fewer); !ok && ctx.Err() == nil && len(fewer) > 0 {
				faults = fewer
			} else {
				from += part
			}
		}
	}
	return fmt.Sprintf("make simulation %s=%s %s=%d %s=%s", envOutages, os.Getenv(envOutages), envSeed, seed, envFaults,
		strings.Trim(strings.ReplaceAll(fmt.Sprint(faults), " ", ","), "[]"))
}
