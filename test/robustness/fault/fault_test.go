// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/robustness/fault"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestPartitions runs only the partitions with which every run begins, under a light load and with
// default timeouts. It waits for events and sets no limit on throughput, so it suits a busy machine.
func TestPartitions(t *testing.T) {
	skipWithoutNamespaces(t)
	system := newSystem(t, fault.SystemOptions{Bin: os.Getenv("DEUCALION_BIN")})
	run(t, "partitions", fault.Options{System: system, Seed: 1, Pace: 250 * time.Millisecond})
}

// TestNamespaces continues after those partitions with random faults for DEUCALION_DURATION.
// DEUCALION_FAULT_ONLY is a regular expression that selects the random faults by name.
func TestNamespaces(t *testing.T) {
	skipWithoutNamespaces(t)
	skipWithout(t, "strace")
	only, err := regexp.Compile(os.Getenv("DEUCALION_FAULT_ONLY"))
	require.NoError(t, err)
	kinds := slices.DeleteFunc(fault.Faults(), func(f fault.Fault) bool { return !only.MatchString(f.Name) })
	require.NotEmpty(t, kinds, "DEUCALION_FAULT_ONLY matches no fault")

	testseed.Run(t, func(t *testing.T, seed uint64) {
		o := fault.Options{Seed: seed, Kinds: kinds, Time: harness.Duration(t, 30*time.Second), Pace: 50 * time.Millisecond}
		if o.Time >= 2*time.Minute { // A shorter run may consist of only a few long faults.
			o.Floor = 0.15
		}
		o.System = newSystem(t, fault.SystemOptions{
			Bin: harness.Build(t, framework.FaultServer), Clock: true,
			Flags: []string{"--query.max-staleness=2s"}, // So that short faults expose stale reads too.
		})
		run(t, "namespaces", o)
	})
}

// run injects faults and fails the test for each finding. It logs the report, and writes it to the
// directory DEUCALION_FAULT_REPORT, if set.
func run(t *testing.T, name string, o fault.Options) {
	t.Helper()
	o.Logf = t.Logf
	r, err := fault.Run(t.Context(), o)
	require.NoError(t, err)
	t.Log("\n" + r.Markdown())
	if dir := os.Getenv("DEUCALION_FAULT_REPORT"); dir != "" {
		require.NoError(t, r.Write(dir, name))
	}
	for _, finding := range r.Findings {
		t.Error(finding)
	}
	require.True(t, r.Passed(), "the run has findings")
}
