// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// sim is a test whose nodes run on a simulated network in simulated time, so waiting costs nothing.
type sim struct {
	*testing.T
	net *simnet.Net // If nil, the nodes use TCP and real time.

	// See consistency.Options.Interval. 0 disables scheduled checks.
	digests   time.Duration
	retention func(node string) (time.Duration, int64) // See retention.Limits. Nil means no limit.
	hooks     func(node string, h *cluster.Hooks)      // If not nil, adjusts the hooks of each new node.
}

// simulate runs f in a synctest bubble, in which subtests are not allowed. Simulated time does not
// advance while a goroutine waits for a mutex, so no mutex may be held across a sleep.
func simulate(t *testing.T, f func(*sim)) {
	t.Helper()
	t.Parallel()
	simulateAlone(t, f)
}

// simulateAlone is like simulate, for a test that measures the whole process.
func simulateAlone(t *testing.T, f func(*sim)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		// A bubble starts in the year 2000.
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)))
		// Let goroutines that briefly outlive their node exit.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		f(&sim{T: t, net: simnet.New(1, 50*time.Microsecond, 100*time.Microsecond)})
	})
}

// TempDir returns a directory in /dev/shm if possible, because a disk would only slow the test
// down.
func (t *sim) TempDir() string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "deucalion-test-")
	if err != nil {
		return t.T.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}
