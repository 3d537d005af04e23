// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
)

// sim is a test whose nodes have a network of their own, in simulated time: a minute of waiting costs nothing.
type sim struct {
	*testing.T
	net *simnet.Net // nil: TCP, and real time

	digests   time.Duration                            // interval, see digest.Options; 0: never
	retention func(node string) (time.Duration, int64) // see retention.Limits; nil: no limit
}

// simulate runs f in simulated time. Inside there are no subtests. What waits for a mutex stops the clock for good, so nobody
// may hold one while time must pass.
func simulate(t *testing.T, f func(*sim)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // a bubble begins in the year 2000
		t.Cleanup(func() { time.Sleep(time.Minute) })                       // what lives a little longer than its node ends
		f(&sim{T: t, net: simnet.New(1, 50*time.Microsecond, 100*time.Microsecond)})
	})
}

// TempDir is in memory, if there is room: a disk would only cost time.
func (t *sim) TempDir() string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "deucalion-test-")
	if err != nil {
		return t.T.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}
