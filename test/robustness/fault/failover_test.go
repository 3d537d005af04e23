// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

// failoverLimit returns the limit for the median time that a write waits for a new leader. A single
// failover may take longer, because a split vote costs another election timeout. The limit is
// higher with the race detector, which slows the nodes down several times.
func failoverLimit() time.Duration {
	if os.Getenv("DEUCALION_RACE") == "1" {
		return 10 * time.Second
	}
	return 3 * time.Second
}

// TestFailover kills the leader several times under load. The next write must be acknowledged
// promptly, and writers may only see retryable errors. It needs no namespaces, so any user can run
// it. DEUCALION_RUNS sets the number of kills.
func TestFailover(t *testing.T) {
	c := harness.New(t)
	l := ledger.New("failover")
	w := l.StartWriters(ledger.Load{
		Targets: harness.Clients(t, c.Nodes), Writers: 6, Series: 20, Samples: 1, Interval: 5 * time.Millisecond, Seed: 1, Extras: true,
	})
	defer w.Stop()
	var gaps []time.Duration
	for range harness.Number(t, "DEUCALION_RUNS", 3) {
		harness.Progress(t, l, 200)
		leader := harness.Leader(t, c)
		require.NoError(t, leader.Kill())
		gap := awaitWrite(t, l, time.Now())
		t.Logf("%s killed, next write acknowledged after %s", leader.Name, gap.Round(time.Millisecond))
		require.LessOrEqual(t, gap, 3*failoverLimit(), "from the kill of %s to the next acknowledged write", leader.Name)
		gaps = append(gaps, gap)
		harness.Start(t, c)
	}
	slices.Sort(gaps)
	require.LessOrEqual(t, gaps[len(gaps)/2], failoverLimit(), "the median of %v", gaps)
	w.Finish()
	harness.Check(t, c, l)
	t.Log(l.Summary())
}

// awaitWrite waits until a write that started after the kill is acknowledged, and returns the time
// from the kill to the acknowledgment.
func awaitWrite(t *testing.T, l *ledger.Ledger, kill time.Time) time.Duration {
	t.Helper()
	var gap time.Duration
	harness.Await(t, 30*time.Second, "a write after the kill", func(context.Context) error {
		end, ok := l.AckedSince(kill)
		if !ok {
			return errors.New("no write acknowledged since the kill")
		}
		gap = end.Sub(kill)
		return nil
	})
	return gap
}
