// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
)

// fault is a failure of a sender. begin injects it and end reverts it.
type fault struct {
	name       string
	begin, end func(*testing.T, *farm, *sender)
}

func restart(t *testing.T, _ *farm, s *sender) {
	require.NoError(t, s.Start())
	harness.WaitReady(t, s.Server)
}

var faults = []fault{
	{"is killed", func(t *testing.T, _ *farm, s *sender) { require.NoError(t, s.Kill()) }, restart},
	{"is stopped", func(t *testing.T, _ *farm, s *sender) { require.NoError(t, s.Stop()) }, restart},
	{
		"reaches no node",
		func(_ *testing.T, _ *farm, s *sender) { s.link.dropRequests.Store(true) },
		func(_ *testing.T, _ *farm, s *sender) { s.link.dropRequests.Store(false) },
	},
	{
		"gets no response",
		func(_ *testing.T, _ *farm, s *sender) { s.link.dropResponses.Store(true) },
		func(_ *testing.T, _ *farm, s *sender) { s.link.dropResponses.Store(false) },
	},
	{"loses targets", func(_ *testing.T, f *farm, s *sender) { f.lose(s.link.sender) }, func(_ *testing.T, f *farm, _ *sender) { f.lose("") }},
}

// logf logs a message with a timestamp.
func logf(t *testing.T, format string, args ...any) {
	t.Logf(time.Now().Format("05.000 ")+format, args...)
}

// between returns a random duration in [from, to).
func between(rng *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(rng.Int64N(int64(to-from)))
}

// failSenders injects one fault at a time until end, and returns the number of faults. Every
// combination of fault and sender occurs once before any is repeated.
func (f *farm) failSenders(t *testing.T, rng *rand.Rand, end time.Time, senders ...*sender) (n int) {
	for {
		for _, i := range rng.Perm(len(faults) * len(senders)) {
			if time.Now().After(end) {
				return n
			}
			x, s := faults[i%len(faults)], senders[i/len(faults)]
			length := between(rng, 1500*time.Millisecond, 6*time.Second)
			logf(t, "%s %s for %s", s.link.sender, x.name, length.Round(time.Millisecond))
			x.begin(t, f, s)
			time.Sleep(length)
			x.end(t, f, s)
			n++
			time.Sleep(between(rng, 3*interval, 5*interval))
		}
	}
}

// failNodes kills and restarts one node at a time until end. Every second victim is the leader.
func failNodes(t *testing.T, rng *rand.Rand, end time.Time, c *local.Cluster) error {
	for i := 0; time.Now().Before(end); i++ {
		time.Sleep(between(rng, 4*time.Second, 8*time.Second))
		n := c.Nodes[rng.IntN(len(c.Nodes))]
		if leader, err := c.Leader(t.Context()); err == nil && i%2 == 0 {
			n = leader
		}
		logf(t, "killing %s", n.Name)
		if err := n.Kill(); err != nil {
			return fmt.Errorf("kill: %w", err)
		}
		time.Sleep(between(rng, time.Second, 4*time.Second))
		if err := c.Start(t.Context()); err != nil {
			return err
		}
	}
	return nil
}
