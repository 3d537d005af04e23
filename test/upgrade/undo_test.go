// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUndoUpgrade upgrades a release under writes, and lets the new version store everything
// that it can. It then goes back node by node, and finally forward again, over the files of both.
// Once a new level is confirmed, the release must refuse the data.
func TestUndoUpgrade(t *testing.T) {
	previous := lastRelease(t)
	c := startScraping(t, previous, "--storage.freeze-samples=1000", "--raft.snapshot-entries=100",
		"--raft.trailing-log-bytes=1B", "--raft.log-segment-bytes=128KB")
	level := releaseLevel(t, c)
	nodes, written := harness.Clients(t, c.Nodes), ledger.New("undo")
	writers := written.StartWriters(ledger.Load{Targets: nodes, Writers: 4, Series: 5, Samples: 1, Interval: 40 * time.Millisecond, Extras: true})
	defer writers.Stop()
	rollOut := func(bin string, to ...*local.Server) {
		for _, n := range to {
			harness.Progress(t, written, 50)
			restartWith(t, n, bin)
		}
	}
	current := os.Getenv("DEUCALION_BIN")
	repeatPeerFlag(t, c.Nodes[2])
	rollOut(current, c.Nodes...)
	awaitUndoable(t, c, level)
	for _, n := range c.Nodes {
		awaitIncrease(t, n, "deucalion_storage_merges_total")
		awaitIncrease(t, n, "deucalion_raft_snapshot_index")
	}
	useAdminAPI(t, c, previous)
	during := survive(t, c)
	start(t, c.Nodes[0], c.Nodes[1])
	awaitIncrease(t, c.Nodes[2], "deucalion_raft_snapshot_index")
	awaitMerged(t, c, during)
	awaitUndoable(t, c, level)

	// The first node misses so much that the release must install a snapshot of the new version.
	require.NoError(t, c.Nodes[0].Stop())
	harness.Progress(t, written, 500)
	c.Nodes[0].SetBinary(previous)
	start(t, c.Nodes[0])
	require.Positive(t, harness.Metrics(t, c.Nodes[0]).Sum("deucalion_raft_snapshot_installs_total"))
	check := func() {
		harness.Progress(t, written, 50)
		writers.Pause()
		harness.Same(t, c)
		harness.CheckSamples(t, written, nodes)
		awaitMerged(t, c, during)
		writers.Resume()
	}
	check()
	rollOut(previous, c.Nodes[1:]...)
	check()
	for _, n := range c.Nodes {
		place, err := os.ReadFile(filepath.Join(n.Dir, "raft", "place"))
		require.NoError(t, err)
		require.NotContains(t, string(place), "origin", "a node that takes itself for a copy would yield to a real one")
	}

	wentBack := time.Now()
	rollOut(current, c.Nodes...)
	until := awaitUndoable(t, c, level)
	confirmation := confirmUpgrade(t, c)
	if level < entry.Level {
		require.Greater(t, until, wentBack.Add(defaultUndoWindow), "the window must start anew")
		require.Contains(t, confirmation, "upgrade confirmed")
	} else {
		require.Contains(t, confirmation, "nothing to confirm")
	}
	awaitIncrease(t, c.Nodes[0], "deucalion_raft_snapshot_index")
	check()
	if level < entry.Level {
		requireNoWayBack(t, c.Nodes[0], previous)
	}
}

// requireNoWayBack checks that a release exits on the data of n, and that n can be upgraded again.
func requireNoWayBack(t *testing.T, n *local.Server, previous string) {
	require.NoError(t, n.Stop())
	n.SetBinary(previous)
	require.NoError(t, n.Start())
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	require.ErrorIs(t, n.WaitReady(ctx), local.ErrExited)
	n.SetBinary(os.Getenv("DEUCALION_BIN"))
	start(t, n)
}

// TestUndoUpgradeDuringOutage goes back while an island has samples that are not merged. They are in
// its log, or on a low disk, in memory until its shutdown.
func TestUndoUpgradeDuringOutage(t *testing.T) {
	t.Run("free disk", func(t *testing.T) { undoUpgradeDuringOutage(t, false) })
	t.Run("low disk", func(t *testing.T) { undoUpgradeDuringOutage(t, true) })
}

func undoUpgradeDuringOutage(t *testing.T, isLow bool) {
	previous := lastRelease(t)
	c := startScraping(t, previous)
	level := releaseLevel(t, c)
	for _, n := range c.Nodes {
		harness.Upgrade(t, n)
	}
	awaitUndoable(t, c, level)
	island := c.Nodes[2]
	for _, n := range c.Nodes {
		require.NoError(t, n.Stop())
	}
	withEnoughSpace := island.Flags()
	if isLow {
		island.AddFlags(lowDiskFlag(t, island))
	}
	var during outage
	for range 2 { // The restart moves the first samples from the log to a block.
		require.NoError(t, island.Start())
		awaitIslandScrapes(t, island)
		now := time.Now().UnixMilli()
		during = outage{At: now, Scraped: scraped(t, island, now)}
		require.NoError(t, island.Stop())
	}
	island.SetFlags(withEnoughSpace...)
	for _, n := range c.Nodes {
		n.SetBinary(previous)
	}
	start(t, c.Nodes...)
	awaitMerged(t, c, during)
}

const defaultUndoWindow = 7 * 24 * time.Hour

// startScraping starts three nodes of a release, which scrape one target every second.
func startScraping(t *testing.T, bin string, flags ...string) *local.Cluster {
	targets := fake.StaticTargets("answer 42\n")
	t.Cleanup(targets.Close)
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	config := "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs: [" + targets.ScrapeConfig("j", 1) + "]\n"
	require.NoError(t, os.WriteFile(file, []byte(config), 0o600))
	return startRelease(t, bin, append(flags, "--config.file="+file, "--cluster.island-after=5s")...)
}

// repeatPeerFlag makes n rewrite the file raft/place, which lists its peers, after its next start.
func repeatPeerFlag(t *testing.T, n *local.Server) {
	flags := n.Flags()
	i := slices.IndexFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--cluster.peer=") })
	require.GreaterOrEqual(t, i, 0)
	n.AddFlags(flags[i])
}

func restartWith(t *testing.T, n *local.Server, bin string) {
	t.Helper()
	require.NoError(t, n.Stop())
	n.SetBinary(bin)
	start(t, n)
}

// confirmUpgrade returns the output of the command, once all nodes use the highest level.
func confirmUpgrade(t *testing.T, c *local.Cluster) string {
	t.Helper()
	out := runCommand(t, "confirm-upgrade", "--url="+c.Nodes[0].Addr)
	harness.AwaitLevel(t, entry.Level, c.Nodes...)
	return out
}

// releaseLevel returns the level of the release that all nodes run, once the cluster uses it.
func releaseLevel(t *testing.T, c *local.Cluster) uint32 {
	t.Helper()
	var status api.ClusterStatus
	require.NoError(t, harness.Clients(t, c.Nodes)[0].Data(t.Context(), "/api/v1/cluster", nil, &status))
	i := slices.IndexFunc(status.Nodes, func(n peers.Status) bool { return n.ID == c.Nodes[0].Name })
	require.GreaterOrEqual(t, i, 0)
	harness.AwaitLevel(t, status.Nodes[i].Level, c.Nodes...)
	return status.Nodes[i].Level
}

// awaitUndoable checks that all nodes keep the level of the release that they ran before. If this
// version has a higher one, it waits until they report the hold, and returns its end.
func awaitUndoable(t *testing.T, c *local.Cluster, level uint32) (until time.Time) {
	t.Helper()
	wantHold := level < entry.Level
	for _, cl := range harness.Clients(t, c.Nodes) {
		harness.Await(t, deadline, "the upgrade to be undoable", func(ctx context.Context) error {
			var status api.ClusterStatus
			err := cl.Data(ctx, "/api/v1/cluster", nil, &status)
			if err != nil || wantHold && status.HeldUpgrade == nil {
				return fmt.Errorf("%w: level %d, error %v", errNotYet, status.Level, err)
			}
			require.Equal(t, level, status.Level)
			if wantHold {
				until = status.HeldUpgrade.Until
			} else {
				require.Nil(t, status.HeldUpgrade)
			}
			return nil
		})
	}
	return until
}

func awaitIncrease(t *testing.T, n *local.Server, metric string) {
	t.Helper()
	before := harness.Metrics(t, n).Sum(metric)
	harness.Await(t, 2*deadline, metric+" to increase on "+n.Name, func(context.Context) error {
		if harness.Metrics(t, n).Sum(metric) <= before {
			return errNotYet
		}
		return nil
	})
}

// useAdminAPI deletes a series, and takes a user snapshot and a backup.
func useAdminAPI(t *testing.T, c *local.Cluster, previous string) {
	cl := harness.Clients(t, c.Nodes)[0]
	row := prompb.TimeSeries{Labels: client.Labels("__name__", "deleted"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}
	require.NoError(t, cl.Write(t.Context(), []prompb.TimeSeries{row}))
	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {"deleted"}}))
	resp, err := cl.Post(t.Context(), "/api/v1/admin/tsdb/clean_tombstones", nil)
	require.NoError(t, err)
	require.NoError(t, resp.Err())
	require.NotContains(t, resp.Header.Get("X-Deucalion-Warning"), "run deucalion confirm-upgrade")
	_, err = cl.Snapshot(t.Context())
	require.NoError(t, err)

	backups := t.TempDir()
	runCommand(t, "backup", "--to="+backups, "--url="+c.Nodes[0].Addr)
	empty := harness.Prepare(t, local.ClusterOptions{Bin: previous, Nodes: 1}).Nodes[0]
	start(t, empty)
	out, err := exec.CommandContext(t.Context(), previous, "restore", "--from="+backups, "--url="+empty.Addr).CombinedOutput()
	require.NoError(t, err, "the release must restore a backup of the new version: %s", out)
	require.NoError(t, empty.Stop())
}

// survive kills all nodes but the last, and returns the scrapes that it has as an island.
func survive(t *testing.T, c *local.Cluster) outage {
	for _, n := range c.Nodes[:2] {
		require.NoError(t, n.Kill())
	}
	return awaitIslandScrapes(t, c.Nodes[2])
}

// awaitIslandScrapes waits until a node without a quorum has made several scrapes, and returns those.
func awaitIslandScrapes(t *testing.T, island *local.Server) (seen outage) {
	cl := harness.Clients(t, []*local.Server{island})[0]
	since := time.Now().Add(time.Second).UnixMilli()
	harness.Await(t, deadline, "the scrapes of the island", func(ctx context.Context) error {
		seen = outage{At: time.Now().UnixMilli(), Scraped: map[string]string{}}
		r, err := cl.At(client.Local).Query(ctx, fmt.Sprintf("answer[%dms]", max(seen.At-since, 1)), seen.At)
		if err != nil {
			return err
		}
		for _, x := range r.Series {
			for _, p := range x.Points {
				seen.Scraped[p.T.String()] = p.Value
			}
		}
		if len(seen.Scraped) < 5 {
			return errNotYet
		}
		return nil
	})
	return seen
}

// awaitMerged waits until no node has a store of island mode, and all have the given scrapes.
func awaitMerged(t *testing.T, c *local.Cluster, want outage) {
	t.Helper()
	harness.Await(t, 2*deadline, "the island merge", func(context.Context) error {
		for _, n := range c.Nodes {
			if _, err := os.Stat(filepath.Join(n.Dir, "island")); err == nil {
				return fmt.Errorf("%w: %s has its store", errNotYet, n.Name)
			}
			got := scraped(t, n, want.At)
			for at, value := range want.Scraped {
				if got[at] != value {
					return fmt.Errorf("%w: %s lacks the scrape at %s", errNotYet, n.Name, at)
				}
			}
		}
		return nil
	})
}

// lowDiskFlag returns a flag with which the disk of n is low, but not so low that it counts as full.
func lowDiskFlag(t *testing.T, n *local.Server) string {
	free, _, err := durable.DiskSpace(n.Dir)
	require.NoError(t, err)
	return fmt.Sprintf("--storage.min-free=%dB", free*5/4)
}
