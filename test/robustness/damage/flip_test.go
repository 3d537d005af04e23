// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package damage_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// corruptions lists the kinds of files that a node stores, and the expected reaction to a flipped
// bit in each.
var corruptions = []struct {
	name, pattern string
	place         locator
	// Expected log message. Empty if the flipped bit is harmless, for the reason in the name.
	message string
	// Path expected in the log line, relative to the data directory. Empty means the corrupted
	// file.
	path string
	// Glob for the files that the node quarantines, and restores from its peers or an older
	// snapshot.
	quarantined string
}{
	{"log, before the snapshot", segments, inLongestEntry(false), msgLogTruncated, "raft/wal", ""},
	{"log, after the snapshot", segments, inLongestEntry(true), msgStateQuarantined, "raft/wal", "raft/wal.damaged-*"},
	{"log, tail", segments, inLastEntry, msgStateQuarantined, "raft/wal", "raft/wal.damaged-*"},
	{"log metadata", "raft/wal/wal-meta.db", atFraction(0.004), msgStateQuarantined, "", "raft/wal.damaged-*"},
	{"log end marker", "raft/log-end", atOffset(7), "Ignoring corrupt Raft log end marker", "", ""},
	{"vote", "raft/stable.db", inCurrentTerm, msgStateQuarantined, "", "raft/stable.db.damaged-*"},
	{"vote, meta page", "raft/stable.db", atFraction(0.004), msgStateQuarantined, "", "raft/stable.db.damaged-*"},
	{"vote, unused page", "raft/stable.db", inFreePage, "", "", ""},
	{"node id", "raft/node-id", atOffset(0), "Node ID file is corrupt; rewriting it", "", ""},
	{"addresses", "raft/seen.json", atOffset(0), "Failed to read the last known peer addresses", "", ""},
	{"addresses, a port that gossip corrects", "raft/seen.json", inPort, "", "", ""},
	{"snapshot, metadata", "snapshots-raft/*/meta.json", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"snapshot, manifest", "snapshots-raft/*/data/manifest.json", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"block, chunks", "snapshots-raft/*/data/*/0*/chunks/000001", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"block, index", "snapshots-raft/*/data/*/0*/index", inFirstSeries, msgSnapshotQuarantined, "", snapshots},
	{"snapshot, tables", "snapshots-raft/*/data/state", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"snapshot, labels", "snapshots-raft/*/data/labels/*[0-9]", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"block, metadata", "snapshots-raft/*/data/*/0*/meta.json", atFraction(0.5), msgSnapshotQuarantined, "", snapshots},
	{"directory id", "raft/directory-id", atOffset(0), "Directory ID file is corrupt; rewriting it", "", ""},
}

const (
	segments  = "raft/wal/0*.wal"
	snapshots = "snapshots-raft/*.damaged"

	msgLogTruncated        = "Truncating corrupt Raft log entries that are covered by a snapshot"
	msgStateQuarantined    = "Quarantined corrupt Raft state"
	msgSnapshotQuarantined = "Quarantined corrupt Raft snapshot"
)

// TestFlippedBit kills a node and flips a bit in one of its files, for each kind of file. The node
// must recover all data by itself, log the corruption, and keep the corrupt files.
func TestFlippedBit(t *testing.T) {
	c := harness.New(t)
	l := ledger.New("flip")
	w := load(t, c, l)
	for i, k := range corruptions {
		ok := t.Run(k.name, func(t *testing.T) {
			n := c.Nodes[i%3]
			harness.Progress(t, l, 20)
			require.NoError(t, n.Stop()) // A graceful shutdown takes a Raft snapshot.
			harness.Start(t, c)
			harness.Progress(t, l, 20)
			w.Pause()
			defer w.Resume()
			defer wipeOnFailure(t, c, n)
			awaitEndMarker(t, n)
			require.NoError(t, n.Kill())
			before, mark := match(t, n, k.quarantined), logSize(t, n)
			file := flip(t, n, k.pattern, k.place)
			if k.path != "" {
				file = filepath.Join(n.Dir, k.path)
			}
			require.NoError(t, n.Start())
			checkDuringRecovery(t, n, l)
			supervise(t, n)
			awaitMetric(t, n, "deucalion_cluster_recovering", 0)
			if k.message == msgLogTruncated {
				replicateWholeLog(t, c, n)
			}
			if k.message != "" {
				awaitLine(t, n, mark, k.message, file)
			}
			requireQuarantined(t, n, k.quarantined, before)
			harness.Check(t, c, l)
		})
		if !ok && !running(c) {
			t.FailNow()
		}
	}
	w.Finish()
	harness.Check(t, c, l)
	t.Log(l.Summary())
}

// requireQuarantined checks that pattern matches a file that is not in before, and that the node
// counted one repair. If pattern is empty, it checks that the node repaired nothing.
func requireQuarantined(t *testing.T, n *local.Server, pattern string, before []string) {
	t.Helper()
	heals, err := sum(t.Context(), n, "deucalion_cluster_heals_total")
	require.NoError(t, err)
	if pattern == "" {
		require.Zero(t, heals)
		return
	}
	require.Equal(t, 1.0, heals)
	added := slices.DeleteFunc(match(t, n, pattern), func(name string) bool { return slices.Contains(before, name) })
	require.NotEmpty(t, added, "no new file matches %s", pattern)
}

// match returns the files in n's data directory that match pattern.
func match(t *testing.T, n *local.Server, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(n.Dir, pattern))
	require.NoError(t, err)
	return names
}

// newestSnapshot returns the log index of n's newest Raft snapshot that is not quarantined.
func newestSnapshot(t *testing.T, n *local.Server) (newest uint64) {
	t.Helper()
	for _, name := range match(t, n, "snapshots-raft/*-*-*") {
		var term, index, msec uint64
		if _, err := fmt.Sscanf(filepath.Base(name), "%d-%d-%d", &term, &index, &msec); err == nil && !strings.Contains(name, ".damaged") {
			newest = max(newest, index)
		}
	}
	return newest
}

// awaitEndMarker waits until the log end marker, which is written once per second, points to the
// last entry. Writes must be paused.
func awaitEndMarker(t *testing.T, n *local.Server) {
	t.Helper()
	harness.Await(t, 30*time.Second, "the log end marker", func(ctx context.Context) error {
		b, err := os.ReadFile(filepath.Join(n.Dir, "raft", "log-end"))
		if err != nil {
			return err
		}
		// It is read each time, because a follower can get the last entries after the load has paused.
		last, err := sum(ctx, n, "deucalion_raft_last_log_index")
		if err == nil && (len(b) < 8 || binary.BigEndian.Uint64(b) < uint64(last)) {
			err = errNotYet
		}
		return err
	})
}

// wipeOnFailure rebuilds n from its peers if the test case failed, so that the later cases do not
// fail as well.
func wipeOnFailure(t *testing.T, c *local.Cluster, n *local.Server) {
	if !t.Failed() {
		return
	}
	wipe(t, c, n)
}

// replicateWholeLog makes n send its log to an empty follower. Only then does n read, and verify,
// the entries that its snapshot covers.
func replicateWholeLog(t *testing.T, c *local.Cluster, n *local.Server) {
	if leader := harness.Leader(t, c); leader != n {
		out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "transfer-leader", "--url="+leader.Addr, "--id="+n.Name).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	wipe(t, c, c.Followers(n)[0])
}

func wipe(t *testing.T, c *local.Cluster, n *local.Server) {
	require.NoError(t, n.Kill())
	require.NoError(t, os.RemoveAll(n.Dir))
	require.NoError(t, os.Mkdir(n.Dir, 0o755))
	harness.Start(t, c)
	awaitMetric(t, n, "deucalion_cluster_recovering", 0) // Only one node may recover at a time.
}

func running(c *local.Cluster) bool {
	return !slices.ContainsFunc(c.Nodes, func(n *local.Server) bool { return !n.Running() })
}

// flip flips one bit in the newest file that matches pattern, and returns the file's path.
func flip(t *testing.T, n *local.Server, pattern string, at locator) string {
	t.Helper()
	names := slices.DeleteFunc(match(t, n, pattern), func(name string) bool {
		fi, err := os.Stat(name)
		return err != nil || fi.Size() == 0 || strings.Contains(name, ".damaged")
	})
	require.NotEmpty(t, names, pattern)
	// The names contain an increasing number, so a longer name is newer.
	name := slices.MaxFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
	})
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	i := at(t, n, b)
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	require.NoError(t, err)
	defer f.Close()
	// Write in place, because block files are hard links.
	_, err = f.WriteAt([]byte{b[i] ^ 4}, int64(i))
	require.NoError(t, err)
	t.Logf("flipped a bit in %s at offset %d of %d", name, i, len(b))
	return name
}
