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
	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/internal/testkit/filetest"
)

func TestCatchUpFetchesOnlyWhatIsMissing(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n, total := l.behind, l.leader.offered()
		n.start()
		l.caughtUp(t)
		t.Logf("offered %d bytes, fetched %d, kept %d", total, n.fetched(), n.kept())
		require.Less(t, n.fetched(), total/3)
		require.Greater(t, n.kept(), total/2)
		var sent float64
		for _, s := range l.nodes {
			sent += s.metric("deucalion_raft_snapshot_sent_bytes_total")
		}
		require.Equal(t, float64(n.fetched()), sent)

		// And it goes on as one of three: with its own snapshot, after a crash.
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
				l.caughtUp(t)
				require.Equal(t, total, n.fetched())
				require.Zero(t, n.kept())
				n.fill(l.total, l.total+1) // into a log that does not begin at 1
				n.crash()
				n.start()
				n.waitReady()
				require.Equal(t, l.leader.content(), n.content())
			})
		})
	}
}

// A connection that breaks in the middle of a file goes on where it was.
func TestCatchUpResumes(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n, total := l.behind, l.leader.offered()
		n.wipe()
		l.leader.proxy.limit.Store(20_000)
		n.start()
		l.caughtUp(t)
		require.Greater(t, l.leader.proxy.cuts.Load(), int64(5))
		require.GreaterOrEqual(t, n.metric("deucalion_raft_catchup_failures_total"), 5.0)
		require.Equal(t, total, n.fetched(), "no byte is fetched twice")
		require.Positive(t, n.metric("deucalion_raft_catchup_seconds"))
	})
}

func TestCatchUpResumesAfterACrash(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 100_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		var st *snapshots.Progress
		n.eventually("half is there", func() bool {
			st = n.CatchUp()
			leader, _ := n.Leader() // who has been offering in vain for longer than a heartbeat timeout
			return st != nil && st.FetchBytes > 0 && st.FetchedBytes > st.FetchBytes/2 && leader == l.leader.ID()
		})
		require.Equal(t, total, st.FetchBytes)
		require.Equal(t, l.leader.ID(), st.Source)
		require.NotEmpty(t, st.Started)
		for _, s := range l.other.Nodes(t.Context()) {
			require.Equal(t, s.ID == n.ID(), s.Told["catch_up"] != nil, "every node tells who is catching up: %+v", s)
		}
		require.Error(t, n.Ready())
		n.crash()
		first := n.fetched()
		n.start()
		l.caughtUp(t)
		require.Equal(t, total, first+n.fetched(), "no byte is fetched twice")
	})
}

// What a process has fetched to the end and not installed is the base of the next one, which needs no more.
func TestCatchUpInstallsWhatAnEarlierProcessHasFetched(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		n.eventually("it has begun", func() bool { return n.fetched() > 0 })
		n.proxy.block() // no more offers
		n.eventually("all is here", func() bool {
			whole, err := filepath.Glob(filepath.Join(n.incoming(), "*", "data"))
			return err == nil && len(whole) == 1
		})
		require.Equal(t, total, n.fetched())
		require.Zero(t, n.metric("deucalion_raft_snapshot_installs_total"))
		n.crash()
		n.start()
		l.caughtUp(t)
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

// chunkFiles lists the chunk segments of the newest snapshot.
func (n *testNode) chunkFiles() []string {
	n.t.Helper()
	dir, _ := n.newest()
	files, err := filepath.Glob(filepath.Join(dir, "blocks", "*", "chunks", "*"))
	require.NoError(n.t, err)
	require.NotEmpty(n.t, files)
	return files
}

// A node that was cut off, and has applied more than is in its snapshot, keeps all of that.
func TestCatchUpOfANodeThatWasCutOff(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newEven(t, func(c *cluster.Config) { c.SnapshotMaxRate = 100_000 })
		n := l.behind
		last := l.total - l.missing
		l.leader.fill(last, last+1)
		l.even(last + 1)
		_, snapshot := n.newest()
		applied, _ := n.fsm.Applied()
		require.Greater(t, applied, snapshot.Index)
		n.proxy.block()
		l.total++
		l.goOn(t)
		total := l.leader.offered()
		n.proxy.to(n.ListenAddress())
		var from uint64
		n.eventually("it knows from where", func() bool {
			if st := n.CatchUp(); st != nil {
				from = st.FromIndex
			}
			return from > 0
		})
		require.GreaterOrEqual(t, from, applied)
		l.caughtUp(t)
		t.Logf("offered %d bytes, fetched %d, kept %d", total, n.fetched(), n.kept())
		require.Less(t, n.fetched(), total/3)
	})
}

// A file that is damaged on the source's disk is never installed.
func TestCatchUpRefusesWhatHasRottedAtTheSource(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		n.wipe()
		files := l.leader.chunkFiles()
		flipBit(t, files[0])
		n.start()
		n.eventually("given up", func() bool { return n.metric("deucalion_raft_catchup_completed_total") >= 1 })
		require.Zero(t, n.metric("deucalion_raft_snapshot_installs_total"))
		before, offered := n.fetched(), l.leader.snapshotDirs()
		flipBit(t, files[0])
		l.caughtUp(t)
		require.Less(t, n.fetched()-before, 2*l.leader.offered())
		if leader, _ := leaderOf(t, l.nodes); leader.ID() == l.leader.ID() && slices.Equal(offered, l.leader.snapshotDirs()) {
			// The offer was the same one all the time, no rival was elected meanwhile.
			require.Less(t, n.fetched()-before, l.leader.offered()+1, "what was right is kept")
		}
	})
}

// A fetch goes on when the leader changes, and its result is the base for the new leader's snapshot.
func TestCatchUpSurvivesANewLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		n.start()
		n.eventually("a third is there", func() bool {
			st := n.CatchUp()
			return st != nil && st.FetchBytes > 0 && st.FetchedBytes > st.FetchBytes/3
		})
		l.leader.transfer("")
		l.caughtUp(t)
		leader, _ := leaderOf(t, l.nodes)
		require.NotEqual(t, l.leader.ID(), leader.ID())
		t.Logf("offered %d bytes, fetched %d", total, n.fetched())
		require.Less(t, n.fetched(), total*3/2)
	})
}

// A source that dies is replaced by the next leader. Of the two nodes that are left only that one may vote: if it loses its
// lease, on a busy machine, nobody leads any more. That proves nothing either way, and another cluster must show it.
func TestCatchUpWithoutItsSource(t *testing.T) {
	simulate(t, func(t *sim) {
		for range 3 {
			if catchesUpWithoutItsSource(t) {
				return
			}
		}
		t.Fatal("there was no leader after the source had died, three times")
	})
}

// catchesUpWithoutItsSource is false if nobody led long enough.
func catchesUpWithoutItsSource(t *sim) bool {
	l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 300_000 })
	n := l.behind
	n.wipe()
	n.start()
	n.eventually("it has begun", func() bool { st := n.CatchUp(); return st != nil && st.FetchedBytes > 0 })
	source := n.CatchUp().Source
	require.Equal(t, l.leader.ID(), source)
	// The wiped node has no vote, so the lead must be in other hands before its holder dies.
	l.leader.transfer("")
	n.eventually("another leader", func() bool { id, ok := n.Leader(); return ok && id != source })
	l.leader.crash()
	led := time.Now()
	n.eventually("ready, or without a leader", func() bool {
		if _, ok := n.Leader(); ok {
			led = time.Now()
		}
		return n.Ready() == nil || time.Since(led) > time.Minute
	})
	if n.Ready() != nil {
		return false
	}
	l.caughtUp(t)
	l.leader.start()
	l.leader.waitReady()
	return true
}

// While its newest snapshot is being fetched a node makes no other one, unless the log gets far too long.
func TestNoSnapshotWhileOneIsFetched(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{SnapshotEntries: 40})
		n.waitReady()
		n.writeMany(0, 100)
		n.eventually("a snapshot", func() bool { return len(n.snapshotDirs()) > 0 })
		require.NoError(t, n.Snapshot(t.Context()))
		dir, m := n.newest()
		from := files.Source{From: n.Calls(), Node: n.ID(), Kind: snapshots.Kind, ID: filepath.Base(filepath.Dir(dir))}
		require.NoError(t, from.Touch(t.Context(), m.State.Path, m.State.Size))
		made := func() float64 { return n.metric("deucalion_raft_snapshots_total") }
		before := made()
		n.writeMany(100, 250)
		require.Never(t, func() bool { return made() > before }, 3*time.Second, 50*time.Millisecond)
		n.writeMany(250, 100+8*40*5/4+20) // with the largest jitter
		n.eventually("a snapshot in spite of it", func() bool { return made() > before })
	})
}

// The answer of a node that has installed the snapshot is lost: cut off, or later than the leader waits.
func TestCatchUpWhoseAnswerIsLost(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		n.start()
		n.eventually("an offer", func() bool { return n.fetched() > 0 }) // a leader that is new must have heard first where this node is
		n.proxy.mute.Store(true)
		_, offered := l.leader.newest()
		n.eventually("installed", func() bool { applied, _ := n.fsm.Applied(); return applied >= offered.Index })
		lost := n.proxy.muted.Load() + 5 // heartbeats are answered after the offer
		n.eventually("answers are lost", func() bool { return n.proxy.muted.Load() >= lost })
		n.proxy.mute.Store(false)
		l.caughtUp(t)
		require.Equal(t, 1.0, n.metric("deucalion_raft_snapshot_installs_total"))
	})
}

func (n *testNode) gone() bool {
	_, err := os.Stat(n.incoming())
	return os.IsNotExist(err)
}

// noRoom waits until the node has given its catch-up up for want of room, and has left nothing behind.
func (n *testNode) noRoom() {
	n.t.Helper()
	n.eventually("it tells that there is no room", func() bool {
		st := n.CatchUp()
		return st != nil && strings.Contains(st.Err, cluster.ErrDiskFull.Error())
	})
	n.eventually("nothing is left of it", n.gone)
	require.Zero(n.t, n.metric("deucalion_raft_snapshot_installs_total"))
	require.Equal(n.t, 1.0, n.metric("deucalion_raft_catchup_active"))
}

// A node without room for what it lacks does not begin to fetch it and says how much it needs; a fetch ends when the disk
// gets full; what was fetched keeps no process from starting; and with room it goes on by itself.
func TestCatchUpNeedsRoom(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 60_000 })
		n, total := l.behind, l.leader.offered()
		n.wipe()
		var free atomic.Int64
		n.cfg.MinFree = minFree
		n.cfg.Hooks.Room = room(free.Load)
		free.Store(minFree + total/2) // room for the tables, not for the blocks
		n.start()
		n.noRoom()
		require.Regexp(t, `\d+ bytes free, \d+ are needed: \d+ for what comes and 1073741824 to leave alone`, n.CatchUp().Err)
		before := n.fetched()
		require.Less(t, before, total/2, "the tables only")
		require.Positive(t, n.metric("deucalion_raft_catchup_missing_bytes"))

		free.Store(10 * minFree)
		begun := func() bool { return n.fetched() > before+30_000 }
		n.eventually("it has begun", begun)
		require.False(t, n.gone())
		free.Store(minFree / 4)
		n.noRoom()
		n.waitDisk("critical")
		require.Less(t, n.fetched(), before+total)

		before = n.fetched()
		free.Store(10 * minFree)
		n.eventually("it has begun once more", begun)
		n.crash()
		require.False(t, n.gone())
		var dropped atomic.Bool
		n.cfg.Hooks.Room = room(func() int64 {
			if n.gone() {
				dropped.Store(true)
			}
			if dropped.Load() {
				return 10 * minFree
			}
			return minFree/8 - 1
		})
		n.start()
		l.caughtUp(t)
	})
}

// What was fetched leaves the room that opening the state takes, which comes before.
func TestOpenSnapshotsDropsWhatFillsTheDisk(t *testing.T) {
	dir := t.TempDir()
	filetest.Mount(t, dir, "size=8m")
	incoming := filepath.Join(dir, "snapshots-raft", "incoming")
	require.NoError(t, os.MkdirAll(filepath.Join(incoming, "blocks"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(incoming, "blocks", "x"), make([]byte, 4<<20), 0o644))
	_, err := snapshots.Open(dir, testLogger(t, "n"))
	require.NoError(t, err)
	require.NoDirExists(t, incoming)
}

// Without a watcher it is the system that says so.
func TestCatchUpOnADiskThatIsFull(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n := l.behind
		n.wipe()
		small := filepath.Join(n.incoming(), "blocks")
		require.NoError(t, os.MkdirAll(small, 0o755))
		if err := syscall.Mount("tmpfs", small, "tmpfs", 0, "size=100k"); err != nil {
			t.Skipf("no file system of its own: mount: %v", err)
		}
		unmount := func() error { return syscall.Unmount(small, syscall.MNT_DETACH) }
		t.Cleanup(func() { _ = unmount() })
		n.start()
		n.eventually("it tells that there is no room, and leaves nothing behind", func() bool {
			st := n.CatchUp()
			left, err := os.ReadDir(small)
			return st != nil && strings.Contains(st.Err, syscall.ENOSPC.Error()) && err == nil && len(left) == 0
		})
		require.NoError(t, unmount())
		l.caughtUp(t)
	})
}
