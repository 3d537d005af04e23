// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// incident is one occurrence of a fault.
type incident struct {
	*testing.T
	farm          *farm
	victim, other *sender
	length        time.Duration
}

// fault is a failure of a sender. inject returns when the failure is over.
type fault struct {
	name   string
	inject func(incident)
}

var (
	killed    = fault{"is killed", func(x incident) { x.restart(x.victim.Kill) }}
	stopped   = fault{"is stopped", func(x incident) { x.restart(x.victim.Stop) }}
	emptyDisk = fault{"is killed and loses its disk", func(x incident) {
		x.restart(x.victim.Kill, func() error { return os.RemoveAll(x.victim.Dir) })
	}}
	diesWithTarget = fault{"dies together with a target", func(x incident) {
		x.length = max(x.length, 3*interval) // The reference must not miss the outage.
		defer x.farm.reviveTarget()
		x.restart(x.victim.Kill, func() error { x.farm.killTarget(); return nil })
	}}
	noRequests = fault{"reaches no node", func(x incident) {
		x.victim.link.dropRequests.Store(true)
		defer x.victim.link.dropRequests.Store(false)
		time.Sleep(x.length)
	}}
	noResponses = fault{"gets no response", func(x incident) {
		x.victim.link.dropResponses.Store(true)
		defer x.victim.link.dropResponses.Store(false)
		time.Sleep(x.length)
	}}
	hangs = fault{"has one hanging request", func(x incident) {
		release := make(chan struct{})
		defer close(release)
		x.victim.link.hang.Store(&release)
		time.Sleep(x.length)
	}}
	// Each shard sends two or three requests per interval, so the sender falls behind steadily.
	lags = fault{"has a lagging link", func(x incident) {
		x.victim.link.lag.Store(int64(interval))
		defer x.victim.link.lag.Store(0)
		time.Sleep(x.length)
	}}
	losesTargets = fault{"loses targets", func(x incident) {
		x.farm.lose(x.victim.Name)
		defer x.farm.lose("")
		time.Sleep(x.length)
	}}
	losesTargetsAhead = fault{"loses targets while the other replica lags", func(x incident) {
		x.farm.lose(x.victim.Name)
		defer x.farm.lose("")
		x.victim = x.other
		lags.inject(x)
	}}

	faults = []fault{killed, stopped, emptyDisk, diesWithTarget, noRequests, noResponses, hangs, lags, losesTargets, losesTargetsAhead}
)

// restart runs the steps that take the victim down, and starts it again after the incident.
func (x incident) restart(steps ...func() error) {
	from := time.Now().UnixMilli()
	for _, step := range steps {
		require.NoError(x, step())
	}
	time.Sleep(x.length)
	require.NoError(x, x.victim.Start())
	harness.WaitReady(x.T, x.victim.Server)
	x.victim.restarts = append(x.victim.restarts, span{from, time.Now().UnixMilli()})
}

// turn is a scheduled fault. Its length and the pause after it are in intervals.
type turn struct {
	fault
	victim        int
	length, pause time.Duration
}

// openings are the first faults for each protocol, so that even the shortest run has the faults
// that are hardest to handle.
var openings = map[string][]turn{
	"1.0": {{hangs, 0, 7, 4}, {emptyDisk, 0, 2, 12}},
	"2.0": {{losesTargetsAhead, 0, 6, 4}, {diesWithTarget, 0, 8, 7}},
}

// shuffledTurns returns every combination of fault and replica once. The lengths lie on both sides
// of the failover timeout and of the number of samples that the cluster holds for a standby.
func shuffledTurns(rng *rand.Rand) (turns []turn) {
	for _, i := range rng.Perm(2 * len(faults)) {
		turns = append(turns, turn{faults[i/2], i % 2, between(rng, 1, between(rng, 4, 30)), between(rng, 4, 24)})
	}
	return turns
}

// logf logs a message with the time since the start in seconds.
func (f *farm) logf(t *testing.T, format string, args ...any) {
	t.Helper()
	t.Logf("%.3f %s", time.Since(f.began).Seconds(), fmt.Sprintf(format, args...))
}

// between returns a random duration in [from, to).
func between(rng *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(rng.Int64N(int64(to-from)))
}

// failSenders injects one fault at a time until end, starting with turns, and returns the number
// of faults.
func (f *farm) failSenders(t *testing.T, rng *rand.Rand, end time.Time, turns []turn, pair [2]*sender) (n int) {
	for ; time.Until(end) > interval; n++ {
		if len(turns) == 0 {
			turns = shuffledTurns(rng)
		}
		next := turns[0]
		turns = turns[1:]
		x := incident{t, f, pair[next.victim], pair[1-next.victim], min(next.length*interval, time.Until(end))}
		f.logf(t, "%s %s for %s", x.victim.Name, next.name, x.length.Round(time.Millisecond))
		next.inject(x)
		time.Sleep(min(next.pause*interval, time.Until(end)))
	}
	return n
}

// failNodes kills and restarts one node at a time until end. Every second victim is the leader. The
// pauses grow, because restarts would otherwise dominate the CPU usage of a long run.
func (f *farm) failNodes(t *testing.T, rng *rand.Rand, end time.Time, c *local.Cluster) error {
	for i := 0; ; i++ {
		pause := between(rng, 4*interval, 8*interval) * time.Duration(min(1+i/2, 6))
		if time.Until(end) < pause {
			return nil
		}
		select {
		case <-time.After(pause):
		case <-t.Context().Done():
			return nil
		}
		n := c.Nodes[rng.IntN(len(c.Nodes))]
		if leader, err := c.Leader(t.Context()); err == nil && i%2 == 0 {
			n = leader
		}
		f.logf(t, "killing %s", n.Name)
		if err := n.Kill(); err != nil {
			return fmt.Errorf("kill: %w", err)
		}
		time.Sleep(between(rng, interval, 4*interval))
		if err := c.Start(t.Context()); err != nil {
			return err
		}
	}
}
