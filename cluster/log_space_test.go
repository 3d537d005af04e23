// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const (
	kib = 1 << 10
	// The sizes of a node with default flags, scaled down.
	smallSegment, smallSnapshotLog, smallMinFree = 128 * kib, 32 * kib, 256 * kib
	// smallVolume holds the normal log, but only a part of backlogBytes.
	smallVolume, largeVolume, backlogBytes = 1024 * kib, 1 << 30, 3072 * kib
)

// logVolume is a fake disk that holds only the Raft log of a node.
type logVolume struct {
	dir      string
	size     atomic.Int64
	mostUsed atomic.Int64 // Updated before each write of the log.
}

func (v *logVolume) used() (bytes int64) {
	for _, name := range []string{"wal", "log.db"} {
		_ = filepath.WalkDir(filepath.Join(v.dir, "raft", name), func(path string, _ fs.DirEntry, _ error) error {
			var stat syscall.Stat_t
			if syscall.Stat(path, &stat) == nil {
				bytes += stat.Blocks * 512
			}
			return nil
		})
	}
	return bytes
}

func (v *logVolume) free() int64 { return max(0, v.size.Load()-v.used()) }

// absence is a cluster in which one node is down, and the others keep the log for it.
type absence struct {
	t                     *sim
	leader, other, absent *testNode
	volumes               map[string]*logVolume
	samples               []byte // An entry that takes space only in the log.
	left                  uint64 // The applied index of the absent node.
}

func newAbsence(t *sim, store string) *absence {
	a := &absence{t: t, volumes: map[string]*logVolume{}}
	t.hooks = func(node string, h *cluster.Hooks) {
		v, write := a.volumes[node], h.BeforeWrite
		h.Room = fakeDiskSpace(v.free)
		h.BeforeWrite = func() {
			write()
			v.mostUsed.Store(max(v.mostUsed.Load(), v.used()))
		}
	}
	nodes := startCluster(t, func(c *cluster.Config) {
		c.ScaleDownTrailingLog()
		c.Dir, c.LogStore, c.LogSegmentBytes, c.SnapshotLogBytes, c.MinFree = t.TempDir(), store, smallSegment, smallSnapshotLog, smallMinFree
		a.volumes[c.NodeID] = &logVolume{dir: c.Dir}
		a.volumes[c.NodeID].size.Store(largeVolume)
	})
	leader, rest := leaderOf(t, nodes)
	a.leader, a.other, a.absent = leader, rest[0], rest[1]
	for _, n := range nodes {
		n.cfg.ListenAddress = n.ListenAddress()
	}
	var err error
	a.samples, err = leader.Log.AppliedEntry(leader.put(strings.Repeat("m", 24*kib), 1_000_000, 1).Index)
	require.NoError(t, err)
	time.Sleep(10 * time.Second)
	a.left, _ = a.absent.fsm.Applied()
	a.absent.stop()
	return a
}

// write adds entries of the given total size, and one sample that shows whether a node has them all.
func (a *absence) write(bytes int) {
	for ; bytes > 0; bytes -= len(a.samples) {
		_, err := a.leader.Requests.Propose(a.t.Context(), a.samples)
		require.NoError(a.t, err)
	}
	for range 2 {
		a.leader.mustWrite(a.leader.count())
		require.NoError(a.t, a.leader.Snapshot(a.t.Context()))
	}
}

func (a *absence) volume() *logVolume { return a.volumes[a.absent.ID()] }

func (a *absence) requireCaughtUp(installs float64) {
	a.t.Helper()
	a.absent.waitReady()
	a.absent.waitCount(a.leader.count())
	require.Equal(a.t, installs, a.absent.metric("deucalion_raft_snapshot_installs_total"))
}

// storeBacklog makes the absent node store its whole backlog, and crash before any snapshot.
func (a *absence) storeBacklog() {
	n := a.absent
	n.cfg.SnapshotLogBytes = 1 << 30
	n.start()
	n.waitReady()
	n.crash()
	n.cfg.SnapshotLogBytes = smallSnapshotLog
	require.Greater(a.t, a.volume().used(), int64(backlogBytes))
}

func forEachLogStore(t *testing.T, f func(*absence)) {
	t.Parallel()
	for _, store := range []string{raftlog.WAL, raftlog.BoltDB} {
		t.Run(store, func(t *testing.T) { simulate(t, func(t *sim) { f(newAbsence(t, store)) }) })
	}
}

func TestBacklogLargerThanTheDisk(t *testing.T) {
	for name, prepare := range map[string]func(*absence){
		"for a member":     func(*absence) {},
		"without min-free": func(a *absence) { a.absent.cfg.MinFree = 0 },
		"large min-free":   func(a *absence) { a.absent.cfg.MinFree = 64 * smallMinFree },
		"for an endpoint":  func(a *absence) { a.leader.markSent("sink", a.left) },
		"needed for the quorum": func(a *absence) {
			a.absent.beforeStart = a.other.crash
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachLogStore(t, func(a *absence) {
				prepare(a)
				a.write(backlogBytes)
				size := smallVolume + a.absent.cfg.MinFree
				a.volume().size.Store(size)
				a.absent.start()
				a.requireCaughtUp(0)
				require.Less(a.t, a.volume().mostUsed.Load(), smallVolume+min(a.absent.cfg.MinFree, smallMinFree)/2)
				regular := float64(backlogBytes / smallSnapshotLog)
				require.Less(a.t, a.absent.metric("deucalion_raft_snapshots_total"), regular/2)
			})
		})
	}
}

func TestReplayIsInterrupted(t *testing.T) {
	for name, interrupt := range map[string]func(*absence){
		"crash":          func(a *absence) { a.absent.crash(); a.absent.start() },
		"shrinking disk": func(a *absence) { a.volume().size.Store(smallVolume) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachLogStore(t, func(a *absence) {
				a.write(backlogBytes)
				a.volume().size.Store(2 * smallVolume)
				a.absent.start()
				last, _ := a.leader.fsm.Applied()
				ctx, cancel := context.WithTimeout(a.t.Context(), time.Minute)
				defer cancel()
				require.NoError(a.t, a.absent.fsm.Wait(ctx, last/3))
				require.Error(a.t, a.absent.Ready(), "the replay is over")
				interrupt(a)
				a.absent.waitReady()
				a.absent.waitCount(a.leader.count())
			})
		})
	}
}

// Entries that are not applied cannot be truncated, so they would keep the space that an import in the
// backlog needs.
func TestBacklogIsStoredAheadOnlyForTheQuorum(t *testing.T) {
	simulate(t, func(t *sim) {
		a := newAbsence(t, raftlog.WAL)
		a.write(backlogBytes)
		stalled, resume := context.WithCancel(t.Context())
		defer resume()
		a.absent.cfg.Hooks.AfterApply = func() { <-stalled.Done() }
		a.absent.start()
		time.Sleep(10 * time.Second)
		require.Less(t, a.volume().used(), int64(backlogBytes/2))

		a.other.crash()
		a.absent.eventually("the node stores the backlog", func() bool { return a.volume().used() > backlogBytes })
		resume()
		a.requireCaughtUp(0)
	})
}

// The log that a node has already stored is released, although the node accepts no further entry.
func TestDiskFullOfLog(t *testing.T) {
	for _, free := range []int64{0, 2 * smallMinFree} {
		t.Run(fmt.Sprint(free), func(t *testing.T) {
			forEachLogStore(t, func(a *absence) {
				a.write(backlogBytes)
				a.storeBacklog()
				a.write(smallSegment)
				a.leader.transfer(a.other.ID()) // The new leader does not know where that log ends.
				a.leader, a.other = a.other, a.leader
				a.write(smallSegment)

				a.absent.cfg.MinFree = 5 * smallMinFree
				a.volume().size.Store(a.volume().used() + free)
				a.absent.start()
				require.Equal(a.t, free == 0, a.absent.Recovering() != nil, "the log is deleted only if no snapshot fits")
				a.absent.waitReady()
				a.absent.waitCount(a.leader.count())
				a.absent.eventually("the node votes", func() bool { return a.absent.Recovering() == nil })
			})
		})
	}
}

func TestFullLogIsKeptUnlessOthersHaveIt(t *testing.T) {
	simulate(t, func(t *sim) {
		a := newAbsence(t, raftlog.WAL)
		a.write(backlogBytes)
		a.storeBacklog()
		a.other.crash()
		a.volume().size.Store(a.volume().used())
		a.absent.start()
		require.NoError(t, a.absent.Recovering())
		require.Greater(t, a.volume().used(), int64(backlogBytes))
	})
}

func TestReservationDisplacesTheLogOfAnAbsentMember(t *testing.T) {
	forEachLogStore(t, func(a *absence) {
		a.write(backlogBytes)
		v, budget := a.volumes[a.leader.ID()], a.leader.DiskBudget()
		v.size.Store(v.used() + smallVolume)

		_, err := budget.Reserve(diskbudget.Import, 2*backlogBytes)
		require.ErrorIs(a.t, err, cluster.ErrDiskFull)
		small, err := budget.Reserve(diskbudget.Import, smallSegment)
		require.NoError(a.t, err)
		small.Release()
		require.LessOrEqual(a.t, a.leader.Log.FirstLogIndex(), a.left, "neither reservation has a use for the log")

		const bytes = backlogBytes * 2 / 3
		require.Greater(a.t, budget.Available(), int64(bytes))
		large, err := budget.Reserve(diskbudget.Import, bytes)
		require.NoError(a.t, err)
		require.Greater(a.t, v.free(), int64(bytes+smallMinFree))
		require.Greater(a.t, v.used(), int64(backlogBytes/4), "the log gives up only what is missing")
		large.Release()

		a.absent.start()
		a.requireCaughtUp(1)
	})
}

func TestReservationLeavesTheBacklogOfAnEndpoint(t *testing.T) {
	forEachLogStore(t, func(a *absence) {
		a.write(backlogBytes / 2)
		sent, _ := a.leader.fsm.Applied()
		a.leader.markSent("sink", sent)
		a.write(backlogBytes / 2)
		v, budget := a.volumes[a.leader.ID()], a.leader.DiskBudget()
		v.size.Store(v.used() + smallVolume)

		_, err := budget.Reserve(diskbudget.Import, backlogBytes)
		require.ErrorIs(a.t, err, cluster.ErrDiskFull)
		r, err := budget.Reserve(diskbudget.Import, budget.Available())
		require.NoError(a.t, err)
		defer r.Release()
		time.Sleep(time.Minute)
		require.Greater(a.t, a.leader.Log.FirstLogIndex(), a.left+1)
		require.LessOrEqual(a.t, a.leader.Log.FirstLogIndex(), sent+1)
	})
}
