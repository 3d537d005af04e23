// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package crash_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	// reachTimeout is how long a node may take to reach its enabled failpoint.
	reachTimeout = 90 * time.Second
	// checkEvery is the number of rounds between full comparisons of the nodes' data.
	checkEvery = 3
	// truncatedLogIndex is high enough that a snapshot at this index truncates the start of the
	// Raft log, which keeps 256 trailing entries.
	truncatedLogIndex = 600
	// roundsPerEpoch is the number of rounds after which all data is deleted. This keeps the
	// comparisons fast and also exercises large deletes.
	roundsPerEpoch = 12
)

var (
	errAlive      = errors.New("node has not reached the failpoint yet")
	errNoSnapshot = errors.New("too few snapshots")
)

// TestCrashPoints crashes a node at one failpoint per round and checks that no data is lost. See
// the package comment for details.
func TestCrashPoints(t *testing.T) { testseed.Run(t, crashAtPoints) }

func crashAtPoints(t *testing.T, seed uint64) {
	rounds := int(harness.Number(t, "DEUCALION_RUNS", 4))
	t.Logf("DEUCALION_RUNS=%d DEUCALION_SEED=%d", rounds, seed)
	conf := filepath.Join(t.TempDir(), "deucalion.yml")
	require.NoError(t, os.WriteFile(conf, []byte("storage:\n  tsdb: {out_of_order_time_window: 1h}\n"+
		"  exemplars: {max_exemplars: 1000}\n"), 0o644))
	c := &crasher{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)),
		cluster: harness.New(t, "--config.file="+conf, "--storage.freeze-samples=2000", "--raft.snapshot-entries=150",
			"--raft.trailing-log-bytes=1B", "--raft.log-segment-bytes=128KB"),
	}
	c.targets = harness.Clients(t, c.cluster.Nodes)
	c.churn = startChurner(c.targets, seed)
	defer c.churn.Stop()
	c.load(seed)
	defer func() { c.writers.Stop() }()

	var turn []failpoint.Name
	all := points(t)
	for i := range rounds {
		if len(turn) == 0 {
			turn = append(turn, all...)
			c.rng.Shuffle(len(turn), func(i, j int) { turn[i], turn[j] = turn[j], turn[i] })
		}
		start := time.Now()
		summary := c.round(turn[0])
		turn = turn[1:]
		t.Logf("round %d of %d: %s, %s; %s, %d churn series", i+1, rounds, summary,
			time.Since(start).Round(time.Millisecond), c.ledger.Summary(), c.churn.next)
		if (i+1)%checkEvery == 0 || i+1 == rounds {
			c.check()
		}
		if (i+1)%roundsPerEpoch == 0 && i+1 < rounds {
			c.newEpoch(seed + uint64(i))
		}
	}
	t.Logf("total: %d samples acknowledged, %d churn series", c.past+c.ledger.AckedSamples(), c.churn.next)
}

// crasher crashes the nodes of a cluster under load.
type crasher struct {
	t       *testing.T
	cluster *local.Cluster
	rng     *rand.Rand
	targets []*client.Client
	churn   *churner

	epochs  int
	past    int // Samples acknowledged in earlier epochs.
	ledger  *ledger.Ledger
	writers *ledger.Writers
}

func (c *crasher) load(seed uint64) {
	c.epochs++
	c.ledger = ledger.New(fmt.Sprint("crash-", c.epochs))
	c.writers = c.ledger.StartWriters(ledger.Load{
		Targets: c.targets, Writers: 4, Series: 5, Samples: 1, Interval: 20 * time.Millisecond, Seed: seed, Extras: true,
	})
}

// round crashes one node at the named failpoint, and sometimes kills the other nodes too. Once all
// nodes are ready again, it returns a description of the round.
func (c *crasher) round(name failpoint.Name) string {
	c.t.Helper()
	harness.Progress(c.t, c.ledger, c.rng.IntN(50))
	n := c.cluster.Nodes[c.rng.IntN(len(c.cluster.Nodes))]
	wiped := c.prepare(name, n)
	nth := crashOnHit(c.rng, name)
	c.t.Logf("%s will crash on hit %d of failpoint %s", n.Name, nth, name)
	mark := c.logSize(n)
	require.NoError(c.t, n.Start(fmt.Sprintf("DEUCALION_FAULT=%s=kill@%d", name, nth)))
	c.awaitCrash(n, name, mark)
	note := ""
	if wiped {
		note = ", wiped"
	} else if c.rng.IntN(6) == 0 {
		for _, m := range c.cluster.Followers(n) {
			require.NoError(c.t, m.Kill())
		}
		note = ", all others killed"
	}
	if note == "" {
		harness.Progress(c.t, c.ledger, c.rng.IntN(60))
	}
	harness.Start(c.t, c.cluster)
	if wiped {
		c.awaitVote(n)
	}
	return fmt.Sprintf("%s crashed at %s@%d%s", n.Name, name, nth, note)
}

// prepare stops n in a state from which it can reach the failpoint. It reports whether that
// required wiping the node's data directory.
func (c *crasher) prepare(name failpoint.Name, n *local.Server) (wiped bool) {
	c.t.Helper()
	wiped = needsWipe(name, c.rng)
	if name == failpoint.RestoreHalf && !wiped {
		c.awaitSnapshots(n, 1, 1)
	}
	if wiped {
		for _, m := range c.cluster.Followers(n) {
			c.awaitSnapshots(m, 2, truncatedLogIndex)
		}
	}
	if c.rng.IntN(4) == 0 {
		require.NoError(c.t, n.Stop())
	} else {
		require.NoError(c.t, n.Kill())
	}
	if wiped {
		// Wait for more writes before wiping. They are acknowledged by both remaining nodes, which
		// therefore also have all earlier entries, so no entry depends on n for its quorum.
		harness.Progress(c.t, c.ledger, 5)
		require.NoError(c.t, os.RemoveAll(n.Dir))
		require.NoError(c.t, os.MkdirAll(n.Dir, 0o755))
	}
	return wiped
}

// awaitVote waits until a wiped node may vote again. If another node crashed before then, the
// cluster would correctly be unable to elect a leader.
func (c *crasher) awaitVote(n *local.Server) {
	c.t.Helper()
	cl := n.Client()
	defer cl.Close()
	harness.Await(c.t, time.Minute, n.Name+" to regain its vote", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err == nil && m.Sum("deucalion_cluster_recovering") != 0 {
			err = errors.New("node is still recovering")
		}
		return err
	})
}

// awaitSnapshots waits until n has at least want Raft snapshots at log index from or later.
func (c *crasher) awaitSnapshots(n *local.Server, want, from int) {
	c.t.Helper()
	harness.Await(c.t, time.Minute, fmt.Sprintf("%d Raft snapshots of %s", want, n.Name), func(context.Context) error {
		names, err := filepath.Glob(filepath.Join(n.Dir, "snapshots-raft", "*"))
		have := 0
		for _, name := range names {
			var term, index, msec int
			name = filepath.Base(name)
			if _, err := fmt.Sscanf(name, "%d-%d-%d", &term, &index, &msec); err == nil && !strings.Contains(name, ".") && index >= from {
				have++
			}
		}
		if err == nil && have < want {
			err = fmt.Errorf("%w: %d", errNoSnapshot, have)
		}
		return err
	})
}

func (c *crasher) logSize(n *local.Server) int {
	text, err := os.ReadFile(n.Log)
	require.NoError(c.t, err)
	return len(text)
}

// awaitCrash waits until n has crashed at the failpoint. Only log output after the offset mark is
// considered. The other nodes keep running.
func (c *crasher) awaitCrash(n *local.Server, name failpoint.Name, mark int) {
	c.t.Helper()
	harness.Await(c.t, reachTimeout, fmt.Sprintf("%s to crash at %s", n.Name, name), func(context.Context) error {
		if n.Running() {
			return errAlive
		}
		return nil
	})
	text, err := os.ReadFile(n.Log)
	require.NoError(c.t, err)
	require.True(c.t, bytes.Contains(text[mark:], fmt.Appendf(nil, "fault point %s reached\n", name)),
		"%s exited, but not at failpoint %s: %s", n.Name, name, text[max(mark, len(text)-3000):])
}

// check pauses the load and compares the data of all nodes.
func (c *crasher) check() {
	c.t.Helper()
	c.writers.Pause()
	defer c.writers.Resume()
	c.churn.Pause()
	defer c.churn.Resume()
	c.compare()
}

// compare checks every node's samples against the ledger and against the other nodes. It also
// compares the state that a read of samples does not show, such as exemplars and metadata.
func (c *crasher) compare() {
	c.t.Helper()
	require.Empty(c.t, c.ledger.Faults(), "write failures other than 503 or a broken connection")
	first := ""
	for _, n := range c.cluster.Nodes {
		data := harness.ReadAll(c.t, n)
		mine, rest := split(data)
		require.Empty(c.t, c.ledger.Check(rest, 10), "data of %s", n.Name)
		require.Empty(c.t, client.Diff(c.churn.want, mine, 10), "churn series on %s", n.Name)
		if first == "" {
			first = data.Digest()
		}
		require.Equal(c.t, first, data.Digest(), "digests of %s and %s", c.cluster.Nodes[0].Name, n.Name)
	}
	require.Empty(c.t, c.ledger.CheckExtras(harness.Same(c.t, c.cluster)))
}

// newEpoch deletes all data, checks that the nodes are empty, and restarts the load with a new
// ledger.
func (c *crasher) newEpoch(seed uint64) {
	c.t.Helper()
	c.writers.Finish()
	c.churn.Pause()
	defer c.churn.Resume()
	c.compare()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	c.churn.reset(ctx)
	c.churn.eraseAll(ctx, fmt.Sprintf(`{run="crash-%d"}`, c.epochs))
	for _, n := range c.cluster.Nodes {
		require.Empty(c.t, harness.ReadAll(c.t, n), "%s after everything was deleted", n.Name)
	}
	c.past += c.ledger.AckedSamples()
	c.load(seed)
}
