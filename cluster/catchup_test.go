// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func TestCatchUpFetchesOnlyMissingFiles(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n, total := l.behind, l.leader.offered()
		n.start()
		l.requireCaughtUp(t)
		t.Logf("offered %d bytes, fetched %d, kept %d", total, n.fetched(), n.kept())
		require.Less(t, n.fetched(), total/3)
		require.Greater(t, n.kept(), total/2)
		var sent float64
		for _, s := range l.nodes {
			sent += s.metric("deucalion_raft_snapshot_sent_bytes_total")
		}
		require.Equal(t, float64(n.fetched()), sent)

		// The node keeps working: it takes its own snapshot and recovers from it after a crash.
		n.fill(l.total, l.total+1)
		require.NoError(t, n.Snapshot(t.Context()))
		n.crash()
		n.start()
		n.waitReady()
		require.Equal(t, l.leader.content(), n.content())
		require.Zero(t, n.fetched())
	})
}

func TestCatchUpOfAWipedNode(t *testing.T) {
	for _, kind := range []string{raftlog.WAL, raftlog.BoltDB} {
		t.Run(kind, func(t *testing.T) {
			simulate(t, func(t *sim) {
				l := newLagging(t, func(c *cluster.Config) { c.LogStore = kind })
				n, total := l.behind, l.leader.offered()
				n.wipe()
				n.start()
				l.requireCaughtUp(t)
				require.Equal(t, total, n.fetched())
				require.Zero(t, n.kept())
				n.fill(l.total, l.total+1) // Append to a log that does not start at index 1.
				n.crash()
				n.start()
				n.waitReady()
				require.Equal(t, l.leader.content(), n.content())
			})
		})
	}
}

// A download that is interrupted in the middle of a file resumes at that offset.
func TestCatchUpResumes(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n, total := l.behind, l.leader.offered()
		n.wipe()
		l.leader.proxy.limit.Store(20_000)
		n.start()
		l.requireCaughtUp(t)
		require.Greater(t, l.leader.proxy.cuts.Load(), int64(5))
		require.GreaterOrEqual(t, n.metric("deucalion_raft_catchup_failures_total"), 5.0)
		require.Equal(t, total, n.fetched(), "no byte may be fetched twice")
		require.Positive(t, n.metric("deucalion_raft_catchup_seconds"))
	})
}

func TestCatchUpResumesAfterACrash(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 100_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		var st *protocol.CatchUpProgress
		n.eventually("half of the snapshot is fetched", func() bool {
			st = n.CatchUp()
			// By now, the leader's offers have been failing for longer than a heartbeat timeout.
			leader, _ := n.Roster.Leader()
			return st != nil && st.FetchBytes > 0 && st.FetchedBytes > st.FetchBytes/2 && leader == l.leader.ID()
		})
		require.Equal(t, total, st.FetchBytes)
		require.Equal(t, l.leader.ID(), st.Source)
		require.NotEmpty(t, st.Started)
		for _, s := range l.other.Reporter.PollMembers(t.Context()) {
			require.Equal(t, s.ID == n.ID(), protocol.CatchUpField.Get(s).State == attribute.Present, "only the lagging node may report a catch-up: %+v", s)
		}
		require.ErrorContains(t, n.Ready(), "fetching a snapshot from node "+l.leader.ID())
		require.Regexp(t, `\d+ KiB of \d+ KiB done`, n.Ready().Error())
		n.crash()
		first := n.fetched()
		n.start()
		l.requireCaughtUp(t)
		require.Equal(t, total, first+n.fetched(), "no byte may be fetched twice")
	})
}

// A snapshot that was fully fetched but not installed before a crash is reused after the restart.
func TestCatchUpReusesDownloadAfterRestart(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		n.eventually("the download starts", func() bool { return n.fetched() > 0 })
		n.proxy.block() // Keep the leader from offering the snapshot again.
		n.eventually("the download completes", func() bool {
			whole, err := filepath.Glob(filepath.Join(n.stagingDir(), "*", "data"))
			return err == nil && len(whole) == 1
		})
		require.Equal(t, total, n.fetched())
		require.Zero(t, n.metric("deucalion_raft_snapshot_installs_total"))
		n.crash()
		n.start()
		l.requireCaughtUp(t)
		require.Zero(t, n.fetched())
		require.Positive(t, n.kept())
	})
}

func flipBit(t testing.TB, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	b[len(b)/2] ^= 1
	require.NoError(t, os.WriteFile(name, b, 0o644))
}

// chunkFiles returns the chunk segment files of the newest snapshot.
func (n *testNode) chunkFiles() []string {
	n.t.Helper()
	dir, _ := n.newestSnapshot()
	files, err := filepath.Glob(filepath.Join(dir, "blocks", "*", "chunks", "*"))
	require.NoError(n.t, err)
	require.NotEmpty(n.t, files)
	return files
}

// A partitioned node reuses everything that it has applied, including entries after its last
// snapshot.
func TestCatchUpAfterPartition(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newInSync(t, func(c *cluster.Config) { c.SnapshotMaxRate = 100_000 })
		n := l.behind
		last := l.total - l.missing
		l.leader.fill(last, last+1)
		l.waitInSync(last + 1)
		_, snapshot := n.newestSnapshot()
		applied, _ := n.fsm.Applied()
		require.Greater(t, applied, snapshot.Index)
		n.proxy.block()
		l.total++
		l.advance(t)
		total := l.leader.offered()
		n.proxy.forwardTo(n.ListenAddress())
		var from uint64
		n.eventually("the catch-up reports its base index", func() bool {
			if st := n.CatchUp(); st != nil {
				from = st.FromIndex
			}
			return from > 0
		})
		require.GreaterOrEqual(t, from, applied)
		l.requireCaughtUp(t)
		t.Logf("offered %d bytes, fetched %d, kept %d", total, n.fetched(), n.kept())
		require.Less(t, n.fetched(), total/3)
	})
}

// A file that is corrupt on the source's disk is never installed.
func TestCatchUpRejectsCorruptSourceFile(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.OnFatal = func(error) {} }) // The source asks for a repair.
		n := l.behind
		n.wipe()
		files := l.leader.chunkFiles()
		flipBit(t, files[0])
		n.start()
		n.eventually("the first download finishes", func() bool { return n.metric("deucalion_raft_catchup_completed_total") >= 1 })
		require.Zero(t, n.metric("deucalion_raft_snapshot_installs_total"))
		before, offered := n.fetched(), l.leader.snapshotDirs()
		flipBit(t, files[0])
		l.requireCaughtUp(t)
		require.Less(t, n.fetched()-before, 2*l.leader.offered())
		if leader, _ := leaderOf(t, l.nodes); leader.ID() == l.leader.ID() && slices.Equal(offered, l.leader.snapshotDirs()) {
			// There was no election, so the same snapshot was offered throughout.
			require.Less(t, n.fetched()-before, l.leader.offered()+1, "intact files must not be fetched again")
		}
	})
}

// A download continues across a leader change, and its files are reused for the new leader's
// snapshot.
func TestCatchUpSurvivesANewLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		n.eventually("a third of the snapshot is fetched", func() bool {
			st := n.CatchUp()
			return st != nil && st.FetchBytes > 0 && st.FetchedBytes > st.FetchBytes/3
		})
		l.leader.transfer("")
		l.requireCaughtUp(t)
		leader, _ := leaderOf(t, l.nodes)
		require.NotEqual(t, l.leader.ID(), leader.ID())
		t.Logf("offered %d bytes, fetched %d", total, n.fetched())
		require.Less(t, n.fetched(), total*3/2)
	})
}

// If the source of a download dies, the next leader takes its place. Only one of the two remaining
// nodes can vote, so the cluster stays leaderless if that node loses its lease on a busy machine.
// Such a run proves nothing, and the test retries with a new cluster.
func TestCatchUpWithoutItsSource(t *testing.T) {
	simulate(t, func(t *sim) {
		for range 3 {
			if catchesUpWithoutItsSource(t) {
				return
			}
		}
		t.Fatal("in all three attempts, there was no leader after the source died")
	})
}

// catchesUpWithoutItsSource runs one attempt. It returns false if no leader lasted long enough.
func catchesUpWithoutItsSource(t *sim) bool {
	l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
	n := l.behind
	n.wipe()
	n.start()
	n.eventually("the download starts", func() bool { st := n.CatchUp(); return st != nil && st.FetchedBytes > 0 })
	source := n.CatchUp().Source
	require.Equal(t, l.leader.ID(), source)
	// The wiped node cannot vote, so the leadership must be transferred before the source dies.
	l.leader.transfer("")
	n.eventually("a new leader is elected", func() bool { id, ok := n.Roster.Leader(); return ok && id != source })
	l.leader.crash()
	led := time.Now()
	n.eventually("the node is ready or has lost its leader", func() bool {
		if _, ok := n.Roster.Leader(); ok {
			led = time.Now()
		}
		return n.Ready() == nil || time.Since(led) > time.Minute
	})
	if n.Ready() != nil {
		return false
	}
	l.requireCaughtUp(t)
	l.leader.start()
	l.leader.waitReady()
	return true
}

// One download is enough, however many snapshots the leader takes meanwhile.
func TestCatchUpOutlastsSnapshots(t *testing.T) {
	for name, wiped := range map[string]bool{"absent": false, "wiped": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				rate := int64(1_000)
				if wiped {
					rate *= 6
				}
				l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = rate })
				n, total := l.behind, l.leader.offered()
				if wiped {
					n.wipe()
				}
				n.start()
				snapshots := 0
				for ; n.Ready() != nil; snapshots++ {
					require.Less(t, snapshots, 50, "the catch-up does not end")
					time.Sleep(15 * time.Second)
					l.leader.padLog()
					require.NoError(t, l.leader.Snapshot(t.Context()))
				}
				require.Greater(t, snapshots, 3)
				l.requireCaughtUp(t)
				require.LessOrEqual(t, n.fetched(), total)
				require.Equal(t, 1.0, n.metric("deucalion_raft_catchup_completed_total"))

				time.Sleep(2 * time.Minute)
				require.NoError(t, l.leader.Snapshot(t.Context()))
				require.Len(t, l.leader.snapshotDirs(), 2, "the leader must delete the fetched snapshot")
			})
		})
	}
}

// The log that is kept for a download is bounded. The node then fetches the difference to a newer
// snapshot.
func TestCatchUpSlowerThanTheLog(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate, c.SnapshotLogBytes = 10_000, 100_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		n.eventually("the download starts", func() bool { return n.fetched() > 0 })
		fetching := n.CatchUp().Index
		repeated, err := l.leader.Log.AppliedEntry(l.leader.put(strings.Repeat("m", 4<<10), l.leader.fsm.MaxTime(), 1).Index)
		require.NoError(t, err)
		for range 3 {
			for range 300 {
				_, err := l.leader.Requests.Propose(t.Context(), repeated)
				require.NoError(t, err)
			}
			require.NoError(t, l.leader.Snapshot(t.Context()))
		}
		require.Less(t, n.fetched(), total)
		require.Greater(t, l.leader.Log.FirstLogIndex(), fetching)
		time.Sleep(time.Minute)
		l.requireCaughtUp(t)
		require.Less(t, n.fetched(), total*3/2)
	})
}

// The leader replaces a snapshot that cannot be fetched, and stops offering it.
func TestCatchUpPassesOverCorruptSnapshot(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		dir, m := l.leader.newestSnapshot()
		flipBit(t, filepath.Join(dir, m.State.Path))
		n.start()
		l.requireCaughtUp(t)
		require.Positive(t, n.metric("deucalion_raft_catchup_failures_total"))
	})
}

// A node installs the snapshot only once, even if its response is lost or arrives after the
// leader's timeout.
func TestCatchUpWithLostResponse(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		n.start()
		// A new leader must first learn the node's log position.
		n.eventually("the leader offers a snapshot", func() bool { return n.fetched() > 0 })
		n.proxy.dropRaftResponses.Store(true)
		_, offered := l.leader.newestSnapshot()
		n.eventually("installed", func() bool { applied, _ := n.fsm.Applied(); return applied >= offered.Index })
		// Also drop the responses to the heartbeats that follow the offer.
		lost := n.proxy.droppedResponses.Load() + 5
		n.eventually("the responses are dropped", func() bool { return n.proxy.droppedResponses.Load() >= lost })
		n.proxy.dropRaftResponses.Store(false)
		l.requireCaughtUp(t)
		require.Equal(t, 1.0, n.metric("deucalion_raft_snapshot_installs_total"))
	})
}

func (n *testNode) stagingRemoved() bool {
	_, err := os.Stat(n.stagingDir())
	return os.IsNotExist(err)
}

// waitCatchUpDiskFull waits until the node has suspended its catch-up for lack of disk space and
// has deleted the partial download.
func (n *testNode) waitCatchUpDiskFull() {
	n.t.Helper()
	n.eventually("the catch-up reports a full disk", func() bool {
		st := n.CatchUp()
		return st != nil && strings.Contains(st.Err, cluster.ErrDiskFull.Error())
	})
	n.eventually("the partial download is deleted", n.stagingRemoved)
	require.Zero(n.t, n.metric("deucalion_raft_snapshot_installs_total"))
	require.Equal(n.t, 1.0, n.metric("deucalion_raft_catchup_active"))
}

// Covers a catch-up with too little disk space. The node does not start a download that would not
// fit, and reports the space that it needs. It aborts a download when the disk fills up. A partial
// download does not prevent a restart. The catch-up resumes by itself when space is freed.
func TestCatchUpNeedsDiskSpace(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 60_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		var free atomic.Int64
		n.cfg.MinFree = minFree
		n.cfg.Hooks.Room = fakeDiskSpace(free.Load)
		free.Store(minFree + total/2) // Enough for the series tables, but not for the blocks.
		n.start()
		n.waitCatchUpDiskFull()
		require.Regexp(t, `\d+ bytes free, but \d+ are needed: \d+ for the new data and 1073741824 for --storage.min-free`, n.CatchUp().Err)
		before := n.fetched()
		require.Less(t, before, total/2, "only the series tables may be fetched")
		require.Positive(t, n.metric("deucalion_raft_catchup_missing_bytes"))

		free.Store(10 * minFree)
		begun := func() bool { return n.fetched() > before+30_000 }
		n.eventually("the download starts", begun)
		require.False(t, n.stagingRemoved())
		free.Store(minFree / 4)
		n.waitCatchUpDiskFull()
		n.waitDisk("critical")
		require.Less(t, n.fetched(), before+total)

		before = n.fetched()
		free.Store(10 * minFree)
		n.eventually("the download starts again", begun)
		n.crash()
		require.False(t, n.stagingRemoved())
		var dropped atomic.Bool
		n.cfg.Hooks.Room = fakeDiskSpace(func() int64 {
			if n.stagingRemoved() {
				dropped.Store(true)
			}
			if dropped.Load() {
				return 10 * minFree
			}
			return minFree/8 - 1
		})
		n.start()
		l.requireCaughtUp(t)
	})
}

// On a full disk, snapshotstore.Open deletes a partial download, because the FSM is opened before the
// node and needs disk space.
func TestOpenSnapshotsDropsWhatFillsTheDisk(t *testing.T) {
	dir := t.TempDir()
	filetest.Mount(t, dir, "size=8m")
	incoming := filepath.Join(dir, "snapshots-raft", "incoming")
	require.NoError(t, os.MkdirAll(filepath.Join(incoming, "blocks"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(incoming, "blocks", "x"), make([]byte, 4<<20), 0o644))
	_, err := snapshotstore.Open(dir, testLogger(t, "n"))
	require.NoError(t, err)
	require.NoDirExists(t, incoming)
}

// Without disk space monitoring, the catch-up handles ENOSPC from the operating system.
func TestCatchUpOnADiskThatIsFull(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		n.wipe()
		small := filepath.Join(n.stagingDir(), "blocks")
		require.NoError(t, os.MkdirAll(small, 0o755))
		if err := filetest.MountTmpfs(small, "size=100k"); err != nil {
			t.Skipf("cannot mount a tmpfs: %v", err)
		}
		unmount := func() error { return filetest.Unmount(small) }
		t.Cleanup(func() { _ = unmount() })
		n.start()
		n.eventually("the catch-up reports ENOSPC and deletes the partial download", func() bool {
			st := n.CatchUp()
			left, err := os.ReadDir(small)
			return st != nil && strings.Contains(st.Err, syscall.ENOSPC.Error()) && err == nil && len(left) == 0
		})
		require.NoError(t, unmount())
		l.requireCaughtUp(t)
	})
}
