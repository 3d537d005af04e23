// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"cmp"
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

	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	envFaults  = "DEUCALION_SIMULATION_FAULTS"  // a number of faults, or a list of fault indexes
	envOutages = "DEUCALION_SIMULATION_OUTAGES" // if not empty, the faults are quorum losses
	envNodes   = "DEUCALION_SIMULATION_NODES"   // the cluster size in TestOutages and TestGrayFailures
	envRuns    = "DEUCALION_RUNS"               // the number of runs

	faultsPerRun = 215 // with the slow faults in between, 250 in about an hour of simulated time
	outageFaults = 10  // about half an hour of simulated time
	// faultMark is part of the line that a run logs before each fault.
	faultMark = " fault: "
	// shrinkTime bounds the search for a smaller set of faults that still fails.
	shrinkTime = 5 * time.Minute
	// runTimeout ends a subprocess that hangs. A run takes about a minute of real time.
	runTimeout = 15 * time.Minute
)

// TestLife executes a single run. TestLives and TestOutages call it in subprocesses.
func TestLife(t *testing.T) {
	seed, faults := testseed.List(t, 1)[0], indexes(20)
	if s := os.Getenv(envFaults); s != "" {
		faults = nil
		for _, f := range strings.Split(strings.TrimSuffix(s, ","), ",") {
			i, err := strconv.Atoi(f)
			require.NoError(t, err, envFaults)
			faults = append(faults, i)
		}
		if len(faults) == 1 && !strings.Contains(s, ",") {
			faults = indexes(faults[0])
		}
	}
	simulate(t, seed, faults)
}

// runCount returns the number of runs that a test should execute.
func runCount(t *testing.T) int {
	t.Helper()
	if s := os.Getenv(envRuns); s != "" {
		runs, err := strconv.Atoi(s)
		require.NoError(t, err, envRuns)
		return runs
	}
	if testing.Short() {
		return 1
	}
	return 2
}

// clusterSize returns the number of nodes for the tests that support several sizes.
func clusterSize(t *testing.T) int {
	t.Helper()
	nodes, err := strconv.Atoi(cmp.Or(os.Getenv(envNodes), "3"))
	require.NoError(t, err, envNodes)
	require.Contains(t, []int{3, 5}, nodes, envNodes)
	return nodes
}

// seeds yields the seeds for a test that executes its runs sequentially. It stops after the first
// failure.
func seeds(t *testing.T) iter.Seq[uint64] { return seedsForLongRuns(t, 1) }

// seedsForLongRuns is like seeds for a test in which one run takes as long as cost ordinary runs.
func seedsForLongRuns(t *testing.T, cost int) iter.Seq[uint64] {
	t.Helper()
	all := testseed.List(t, (runCount(t)+cost-1)/cost)
	return func(yield func(uint64) bool) {
		for _, seed := range all {
			t.Logf("seed %d", seed)
			if !yield(seed) || t.Failed() {
				return
			}
		}
	}
}

// indexes returns the numbers from 0 to n-1.
func indexes(n int) (out []int) {
	for i := range n {
		out = append(out, i)
	}
	return out
}

// TestLives executes many runs in parallel, as many at a time as GOMAXPROCS.
func TestLives(t *testing.T) { runMany(t, faultsPerRun) }

// TestOutages is like TestLives, but each fault is a long partition or a loss of quorum.
func TestOutages(t *testing.T) {
	t.Setenv(envOutages, "yes")
	runMany(t, outageFaults)
}

func runMany(t *testing.T, faults int) {
	t.Helper()
	all := testseed.List(t, runCount(t))
	var wait sync.WaitGroup
	work := make(chan uint64)
	for range runtime.GOMAXPROCS(0) {
		wait.Go(func() {
			for seed := range work {
				if ok, out := runSubprocess(t.Context(), seed, indexes(faults)); ok {
					t.Logf("seed %d: %s", seed, strings.Join(logLines(out), "; "))
				} else {
					t.Errorf("seed %d fails:\n%s", seed, strings.Join(logLines(out), "\n"))
					t.Log(advice("TestLife", seed, formatFaults(shrink(t, seed, out))))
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

// runSubprocess executes one run with the given faults in a subprocess, and reports whether it
// passed.
func runSubprocess(ctx context.Context, seed uint64, faults []int) (ok bool, out string) {
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run", "^TestLife$", "-test.v", "-test.timeout", runTimeout.String())
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d", testseed.Env, seed), envFaults+"="+formatFaults(faults))
	var b bytes.Buffer
	cmd.Stdout, cmd.Stderr = &b, &b
	return cmd.Run() == nil, b.String()
}

// formatFaults returns the value of envFaults that selects the faults with the given indexes.
func formatFaults(faults []int) string {
	text := strings.Trim(strings.ReplaceAll(fmt.Sprint(faults), " ", ","), "[]")
	if len(faults) == 1 {
		text += "," // A single number would be read as a count.
	}
	return text
}

var logLinePattern = regexp.MustCompile(`(?m)^ +\w+_test\.go:\d+: (.*)$|^(panic: .*)$`)

// logLines returns the first 20 log lines in the output of a run, without those that announce
// faults or give advice.
func logLines(out string) (lines []string) {
	for _, m := range logLinePattern.FindAllStringSubmatch(out, -1) {
		if line := m[1] + m[2]; !strings.Contains(line, faultMark) && line != adviceHeading {
			lines = append(lines, line)
		}
	}
	return lines[:min(len(lines), 20)]
}

// shrink searches for a smaller set of faults that still fails, by dropping ever smaller ranges of
// faults. The result need not be minimal, because a run can pass by chance.
func shrink(t *testing.T, seed uint64, out string) []int {
	faults := indexes(min(faultsPerRun, strings.Count(out, faultMark)))
	ctx, cancel := context.WithTimeout(t.Context(), shrinkTime)
	defer cancel()
	for part := len(faults) / 2; part > 0 && ctx.Err() == nil; part /= 2 {
		for from := 0; from < len(faults) && len(faults) > 1; {
			fewer := slices.Delete(slices.Clone(faults), from, min(from+part, len(faults)))
			if ok, _ := runSubprocess(ctx, seed, fewer); !ok && ctx.Err() == nil && len(fewer) > 0 {
				faults = fewer
			} else {
				from += part
			}
		}
	}
	return faults
}

const adviceHeading = "This command repeats the faults, but not the order of goroutines, so it may pass:"

// advice returns the command that repeats a run, and what to do with its finding.
func advice(test string, seed uint64, faults string) string {
	command := fmt.Sprintf("make test-simulation RUN='^%s$' SEED=%d", test, seed)
	if faults != "" {
		command += " " + envFaults + "=" + faults
	}
	for _, name := range []string{envOutages, envNodes, envGray, envMonths} {
		value := os.Getenv(name)
		if value != "" {
			command += fmt.Sprintf(" %s='%s'", name, value)
		}
	}
	return adviceHeading + "\n\t" + command + "\n" +
		`A finding needs a fixed scenario, not a pinned seed; see "Findings" in test/simulation/doc.go.`
}

// explainFailure logs the advice for a run, if it has failed.
func explainFailure(t *testing.T, seed uint64) {
	if t.Failed() {
		test, _, _ := strings.Cut(t.Name(), "/")
		t.Log(advice(test, seed, os.Getenv(envFaults)))
	}
}
