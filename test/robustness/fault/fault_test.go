// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/testseed"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/robustness/fault"
)

// seconds is the default duration of a run.
const seconds = 30

// options reads DEUCALION_DURATION, DEUCALION_FAULT_FAULTS (the maximum number of faults) and
// DEUCALION_FAULT_ONLY (a regular expression that selects faults by name).
func options(t *testing.T, seed uint64) fault.Options {
	o := fault.Options{
		Seed:   seed,
		Time:   harness.Duration(t, seconds*time.Second),
		Faults: int(harness.Number(t, "DEUCALION_FAULT_FAULTS", 0)),
		Logf:   t.Logf,
	}
	if o.Time >= 2*time.Minute { // A shorter run may consist of only a few long faults.
		o.Floor = 0.15
	}
	only, err := regexp.Compile(os.Getenv("DEUCALION_FAULT_ONLY"))
	require.NoError(t, err)
	o.Kinds = slices.DeleteFunc(fault.Faults(), func(f fault.Fault) bool { return !only.MatchString(f.Name) })
	return o
}

// publish logs a report and writes it to the directory DEUCALION_FAULT_REPORT, if set. It fails the
// test if the report has findings.
func publish(t *testing.T, r *fault.Report, name string) {
	t.Helper()
	t.Log("\n" + r.Markdown())
	if dir := os.Getenv("DEUCALION_FAULT_REPORT"); dir != "" {
		require.NoError(t, r.Write(dir, name))
	}
	require.True(t, r.Passed(), "%q", r.Findings)
}

// TestNamespaces injects faults into three nodes in network namespaces behind a real load balancer.
// DEUCALION_FAULT_CLUSTERS (default 1) such systems run in parallel, with consecutive seeds.
func TestNamespaces(t *testing.T) {
	if testing.Short() && os.Getenv("DEUCALION_DURATION") == "" {
		t.Skip("skipped in short mode; run make faults")
	}
	testseed.Run(t, faultsInNamespaces)
}

func faultsInNamespaces(t *testing.T, seed uint64) {
	clusters := int(harness.Number(t, "DEUCALION_FAULT_CLUSTERS", 1))
	net := int(harness.Number(t, "DEUCALION_FAULT_NET", 1))
	first := options(t, seed)
	reports, errs := make([]*fault.Report, clusters), make([]error, clusters)
	var wg sync.WaitGroup
	for i := range clusters {
		o := first
		o.Seed += uint64(i)
		o.System = newSystem(t, net+i)
		if clusters > 1 {
			o.Logf = func(format string, args ...any) { t.Logf(fmt.Sprintf("cluster %d: ", i+1)+format, args...) }
		}
		wg.Go(func() { reports[i], errs[i] = fault.Run(t.Context(), o) })
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
	publish(t, fault.Merge(reports), "namespaces")
}
