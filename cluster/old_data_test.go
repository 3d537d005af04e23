// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// oldLevel is the log format level of 0.2.0.
const oldLevel = 8

// stopWithOldData returns three stopped nodes with one sample. The first two have a snapshot at
// oldLevel, and the third is behind.
func stopWithOldData(t *sim, change func(*cluster.Config)) []*testNode {
	nodes := formCluster(t, func(cfg *cluster.Config) {
		cfg.UpgradeUndoWindow = time.Hour
		change(cfg)
	}, func(int) uint32 { return nextLevel })
	for _, n := range nodes {
		n.cfg.ListenAddress = n.ListenAddress()
	}
	nodes[2].crash() // While a member is down, the leader does not raise the level in its term.
	time.Sleep(time.Minute)
	leader, _ := leaderOf(t, nodes)
	leader.mustWrite(0)
	old := leader.fsm.Settings()
	old.MinVersion = oldLevel
	_, err := leader.Requests.Propose(t.Context(), entry.EncodeSettings(old))
	require.NoError(t, err)
	for _, n := range nodes[:2] {
		n.awaitLevel(oldLevel, time.Minute)
		require.NoError(t, n.Snapshot(t.Context()))
	}
	nodes[0].crash()
	nodes[1].crash()
	return nodes
}

func receive[T any](t *sim, c <-chan T) (x T) {
	t.Helper()
	select {
	case x = <-c:
	case <-time.After(2 * time.Minute):
		require.FailNow(t, "received nothing")
	}
	return x
}

func TestQuorumRaisesTheLevelOfOldData(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := stopWithOldData(t, func(*cluster.Config) {})
		nodes[0].start()
		time.Sleep(time.Minute)
		require.Error(t, nodes[0].Ready())

		// The write waits from before the election, so it would be the first to get the old rules.
		written := make(chan uint32)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := nodes[0].write(ctx, 1); err != nil {
				t.Error(err)
			}
			written <- nodes[0].clusterLevel()
		}()
		nodes[1].start()
		require.EqualValues(t, previousLevel, receive(t, written))
		nodes[1].waitReady()
		nodes[1].waitCount(2)

		nodes[2].start()
		nodes[2].waitReady()
		nodes[2].waitCount(2)
		time.Sleep(time.Minute)
		require.EqualValues(t, previousLevel, nodes[2].clusterLevel(), "the way back to the previous release must stay open")
		require.NotNil(t, nodes[2].Levels.Held())
	})
}

// The retention gives a change its undo window only if it sees the earlier settings.
func TestTermOnOldDataBeginsWithItsSettings(t *testing.T) {
	simulate(t, func(t *sim) {
		config := &configurable{settings: entry.Settings{Bucket: true, BucketRetention: 30 * time.Hour}}
		nodes := stopWithOldData(t, func(cfg *cluster.Config) { cfg.Settings = config.get })
		config.set(entry.Settings{})
		began := make(chan entry.Settings, len(nodes))
		for _, n := range nodes {
			n.beforeStart = func() { n.Leadership.BeforeTerm(func() { began <- n.fsm.Settings() }) }
			n.start()
		}
		first := receive(t, began)
		require.EqualValues(t, previousLevel, first.MinVersion)
		require.True(t, first.Bucket)
		require.Equal(t, 30*time.Hour, first.BucketRetention)
	})
}

// open returns the result of opening the node's directory with this version.
func (n *testNode) open() error {
	s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
	require.NoError(n.t, err)
	f, err := fsm.Open(fsm.Options{Dir: n.cfg.Dir}, "")
	require.NoError(n.t, err)
	defer func() { require.NoError(n.t, f.Close()) }()
	require.NoError(n.t, s.Restore(f))
	cfg := n.cfg
	cfg.Registerer = nil
	node, err := cluster.Open(cfg, f, s)
	if err == nil {
		require.NoError(n.t, node.Shutdown(n.t.Context()))
	}
	return err
}

// durableFiles returns the content of the node's files, except those that every start replaces.
func (n *testNode) durableFiles() map[string]string {
	files := map[string]string{}
	require.NoError(n.t, filepath.WalkDir(n.cfg.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Name() == "live" {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	}))
	return files
}

func TestNodeDoesNotStartBesideAnOlderRelease(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := stopWithOldData(t, func(*cluster.Config) {})
		nodes[0].level = previousLevel - 1
		nodes[0].start()
		before := nodes[1].durableFiles()
		err := nodes[1].open()
		require.ErrorContains(t, err, fmt.Sprintf("node n0 (log format level %d)", previousLevel-1))
		require.ErrorContains(t, err, "stop all nodes")
		require.True(t, maps.Equal(before, nodes[1].durableFiles()), "the data directory has changed")

		replacement := &testNode{t: t, cfg: nodes[1].cfg}
		replacement.cfg.Dir = t.TempDir()
		require.ErrorContains(t, replacement.open(), "stop all nodes")

		nodes[0].stop()
		require.NoError(t, nodes[1].open())
	})
}

func TestNodeExitsIfAnOlderReleaseStartsAfterIt(t *testing.T) {
	simulate(t, func(t *sim) {
		fatal := make(chan error, 3)
		nodes := stopWithOldData(t, func(cfg *cluster.Config) { cfg.OnFatal = func(err error) { fatal <- err } })
		before, _ := nodes[0].newestSnapshot()
		nodes[0].start()
		nodes[1].level = previousLevel - 1
		nodes[1].start()
		require.ErrorContains(t, receive(t, fatal), "stop all nodes")
		time.Sleep(time.Minute) // Even a slow exit must not raise the level.
		require.Error(t, nodes[0].Ready())
		require.False(t, nodes[0].fsm.Settings().CanServe())
		nodes[0].stop()
		after, _ := nodes[0].newestSnapshot()
		require.Equal(t, before, after, "the older release could not read a new snapshot")
	})
}

func TestOlderReleaseCannotStopAnUpgradedCluster(t *testing.T) {
	simulate(t, func(t *sim) {
		fatal := make(chan error, 1)
		nodes := stopWithOldData(t, func(*cluster.Config) {})
		nodes[0].start()
		nodes[1].start()
		nodes[0].waitReady()
		nodes[2].level, nodes[2].cfg.OnFatal = previousLevel-1, func(err error) { fatal <- err }
		nodes[2].start()
		require.ErrorIs(t, receive(t, fatal), entry.ErrNewer)
		nodes[1].crash() // Its snapshot still has the old level.
		nodes[1].start()
		nodes[1].waitReady()
		nodes[1].mustWrite(1)
	})
}
