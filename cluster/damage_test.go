// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// put commits one sample of a series through n.
func (n *testNode) put(name string, at int64, v float64) fsm.Outcome {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", name))
	b.Add(storage.Sample{T: at, V: v})
	out, err := b.Commit(ctx, n)
	require.NoError(n.t, err)
	return out
}

// snapshotOfBlocks makes a snapshot with all samples in blocks.
func (n *testNode) snapshotOfBlocks() {
	n.t.Helper()
	r, err := n.Propose(n.t.Context(), entry.EncodeClean(fmt.Sprint("clean-", time.Now().UnixNano(), n.ID())))
	require.NoError(n.t, err)
	require.NoError(n.t, n.fsm.Wait(n.t.Context(), r.Index)) // a follower applies it after the answer
	require.NoError(n.t, n.Snapshot(n.t.Context()))
}

// waitBlock waits until n has a block with a sample at that time.
func (n *testNode) waitBlock(at int64) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		return slices.ContainsFunc(n.fsm.Storage().BlockMetas(), func(m tsdb.BlockMeta) bool { return m.MinTime <= at && at < m.MaxTime })
	}, 30*time.Second, 5*time.Millisecond)
}

// A node meets a damaged block when it applies an entry, with no scrub that would come by itself: it decides nothing, ends,
// and has everything right after its next start.
func TestDamageMetInApply(t *testing.T) {
	simulate(t, func(t *sim) {
		ended := make(chan string, 3)
		nodes := startCluster(t, func(c *cluster.Config) {
			id := c.NodeID
			c.OnFatal = func(error) { ended <- id }
			c.Settings = func() entry.Settings { return entry.Settings{OutOfOrderWindow: time.Hour} }
		})
		for _, n := range nodes {
			require.Eventually(t, func() bool { return n.fsm.Settings().OutOfOrderWindow > 0 }, 30*time.Second, 5*time.Millisecond)
		}
		leader, rest := leaderOf(t, nodes)
		for round, bad := range []*testNode{rest[0], leader} {
			from := int64(1_000_000 * (round + 1))
			good := nodes[0]
			if good == bad {
				good = nodes[1]
			}
			good.put("m", from, 1)
			index := good.put("m", from+10, 2).Index
			require.NoError(t, bad.fsm.Wait(t.Context(), index))
			bad.snapshotOfBlocks()
			bad.waitBlock(from + 10)
			damageChunks(t, bad.cfg.Dir)

			late := good.put("m", from+5, 3)
			require.Empty(t, late.Refused)
			select {
			case id := <-ended:
				require.Equal(t, bad.ID(), id)
			case <-time.After(60 * time.Second):
				require.FailNow(t, "the damage is not repaired", "%v", bad.Ready())
			}
			require.Error(t, bad.Ready())
			applied, _ := bad.fsm.Applied()
			require.Less(t, applied, late.Index, "the entry that could not be decided on counts as applied")
			bad.stop()
			bad.back(nodes)
			bad.waitReady()
			for _, n := range nodes {
				require.NoError(t, n.fsm.Wait(t.Context(), late.Index))
			}
			require.Equal(t, map[fsm.Reason]int{fsm.Duplicate: 1}, bad.put("m", from+5, 4).Refused, "the first write wins")
			requireEqualData(t, bad, 3)
		}
	})
}

// The states of two nodes of three are of another log, as after disks that were put back. The second keeps its vote until the first is well
// again, which needs a leader; also if it finds out while the first looks whether the others are well.
func TestTwoOfAnotherLog(t *testing.T) {
	for _, later := range []time.Duration{0, 60 * time.Microsecond, 100 * time.Microsecond, 150 * time.Microsecond} {
		t.Run(later.String(), func(t *testing.T) { twoOfAnotherLog(t, later) })
	}
}

func twoOfAnotherLog(t *testing.T, later time.Duration) {
	simulate(t, func(t *sim) {
		ended := make(chan string, 3)
		nodes := startCluster(t, func(c *cluster.Config) {
			id := c.NodeID
			c.OnFatal = func(error) { ended <- id }
		})
		leader, others := leaderOf(t, nodes)
		slices.SortFunc(others, func(a, b *testNode) int { return strings.Compare(b.ID(), a.ID()) })
		index := leader.put("m", 1000, 1).Index
		for _, n := range others {
			require.NoError(t, n.fsm.Wait(t.Context(), index))
			require.NoError(t, snapshots.DropAfter(n.cfg.Dir, 0))
		}
		for _, n := range others {
			n.fsm.OtherLog()
			time.Sleep(later)
		}
		for range others {
			var id string
			select {
			case id = <-ended:
			case <-time.After(2 * time.Minute):
				require.FailNow(t, "no repair", "%v, %v", others[0].Ready(), others[1].Ready())
			}
			n := others[slices.IndexFunc(others, func(n *testNode) bool { return n.ID() == id })]
			n.stop()
			time.Sleep(time.Second)
			require.Empty(t, ended, "both are away")
			n.back(nodes)
			n.waitReady()
			leader.put("m", 1001, 2)
		}
		requireEqualData(t, leader, 3)
	})
}

// A disk that fails a write of a snapshot ends the node, as one that fails a write to the log does.
func TestFailedWriteEndsTheNode(t *testing.T) {
	simulate(t, func(t *sim) {
		ended := make(chan error, 1)
		n := startNode(t, cluster.Config{OnFatal: func(err error) { ended <- err }})
		n.waitReady()
		n.mustWrite(1)
		n.fsm.NoteWriteError(&fs.PathError{Op: "read", Path: "x", Err: syscall.EIO})
		n.mustWrite(2)
		n.fsm.NoteWriteError(&fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO})
		select {
		case err := <-ended:
			require.ErrorIs(t, err, durable.ErrWrite)
		case <-time.After(60 * time.Second):
			require.FailNow(t, "the node goes on")
		}
		require.ErrorIs(t, n.Ready(), durable.ErrWrite)
		n.stop()
		n.start()
		n.waitReady()
		n.waitCount(2)
	})
}

// A node that waits for the repair of a block, and goes on until then, ends as soon as its disk fails a write.
func TestFailedWriteAfterDamage(t *testing.T) {
	simulate(t, func(t *sim) {
		ended := make(chan error, 3)
		nodes := startCluster(t, func(c *cluster.Config) { c.OnFatal = func(err error) { ended <- err } })
		leader, others := leaderOf(t, nodes)
		leader.put("m", 1000, 1)
		index := leader.put("m", 1010, 2).Index
		bad := others[0]
		require.NoError(t, bad.fsm.Wait(t.Context(), index))
		bad.snapshotOfBlocks()
		bad.waitBlock(1010)
		others[1].stop() // so that the repair has to wait
		damageChunks(t, bad.cfg.Dir)
		bad.fsm.Storage().Scrub()
		<-bad.fsm.Damaged()
		bad.fsm.NoteWriteError(&fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO})
		select {
		case err := <-ended:
			require.ErrorIs(t, err, durable.ErrWrite)
		case <-time.After(60 * time.Second):
			require.FailNow(t, "the node goes on")
		}
	})
}

// spoil changes how the samples in the snapshot dir begin, and puts its checksums right: it verifies, and cannot
// be restored.
func spoil(t testing.TB, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "blocks", "*", "memtable"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.Remove(name)) // other snapshots have links to it
		b[0] ^= 1
		require.NoError(t, os.WriteFile(name, b, 0o644))
	}
	sealSnapshot(t, filepath.Join(dir, "manifest.json"))
}

// A snapshot that cannot be restored is set aside; the one before it and the log, or the other nodes, give back what was
// in it.
func TestRestoreFallsBack(t *testing.T) {
	for _, all := range []bool{false, true} {
		name := "the one before"
		if all {
			name = "none is left"
		}
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, func(c *cluster.Config) { c.TrailingLogBytes = 1 })
				nodes[0].writeMany(0, 20)
				_, rest := leaderOf(t, nodes)
				bad := rest[0]
				bad.waitCount(20)
				require.NoError(t, bad.Snapshot(t.Context()))
				nodes[0].writeMany(20, 40)
				bad.waitCount(40)
				require.NoError(t, bad.Snapshot(t.Context()))
				bad.crash()
				newest, _ := bad.newest()
				for _, dir := range bad.snapshotDirs() {
					if all || dir == newest {
						spoil(t, dir)
					}
				}
				bad.start()
				bad.waitReady()
				bad.waitCount(40)
				require.NoDirExists(t, newest)
				require.DirExists(t, filepath.Dir(newest)+".damaged")
				require.Positive(t, bad.metric("deucalion_cluster_heals_total"))
				bad.mustWrite(40)
			})
		})
	}
}

// No node could apply these, and each would meet them again at every start. Whoever proposes one is told, on any node.
func TestUnreadableEntriesStayOutOfTheLog(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		waitLevel(t, nodes)
		leader, rest := leaderOf(t, nodes)
		nobodyHas := entry.Import{ID: "00000000000000aa", Blocks: []blocks.Files{{Files: []blocks.File{{Path: "index", Size: 1}}}}}
		for _, n := range []*testNode{leader, rest[0]} {
			for _, entry := range [][]byte{
				nil, []byte("hello"), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level + 1}), entry.EncodeImport(nobodyHas),
			} {
				_, err := n.Propose(t.Context(), entry)
				require.ErrorIs(t, err, cluster.ErrBadEntry, "%q", entry)
			}
		}
		for i, n := range nodes {
			n.mustWrite(i)
		}
		for _, n := range nodes {
			n.waitCount(len(nodes))
		}
	})
}

// An entry of a later version, as a later leader might have put it into the log: the process must end and say why, also when
// it meets the entry again.
func TestNewerEntryEndsTheNode(t *testing.T) {
	format, kind := entry.EncodeNoop(), entry.EncodeNoop()
	format[0]++
	kind[1] = 200
	for says, b := range map[string][]byte{"format version 3": format, "kind 200": kind} {
		t.Run(says, func(t *testing.T) {
			simulate(t, func(t *sim) {
				body := b[:len(b)-4]
				sealed := binary.LittleEndian.AppendUint32(bytes.Clone(body), crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
				fatal := make(chan error, 2)
				n := startNode(t, cluster.Config{NodeID: "a", OnFatal: func(err error) { fatal <- err }})
				n.waitReady()
				_, err := n.ProposeUnchecked(t.Context(), sealed)
				require.ErrorIs(t, err, cluster.ErrFSMFailed)
				for range 2 {
					select {
					case err := <-fatal:
						require.ErrorIs(t, err, entry.ErrNewer)
						require.ErrorContains(t, err, says)
					case <-time.After(time.Minute):
						t.Fatal("it goes on")
					}
					n.crash()
					n.start()
				}
			})
		})
	}
}

// TestForgottenFutures: what Raft still holds in its queues when it ends is answered, and nothing keeps waiting. Which
// entries those are is chance, so a node ends several times under a load that keeps the queues full.
func TestForgottenFutures(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0", BootstrapExpect: 1})
		for range 5 {
			n.waitReady()
			offerUntilCrash(t, n)
			n.start()
		}
	})
}

func offerUntilCrash(t testing.TB, n *testNode) {
	const writers, enough = 200, 2000
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	applied, _ := n.fsm.Applied()
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			err := error(nil)
			for err == nil {
				err = n.Offer(ctx)
			}
			assert.True(t, errors.Is(err, cluster.ErrStopped) || errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrNotLeader), "%v", err)
		})
	}
	require.NoError(t, n.fsm.Wait(ctx, applied+enough))
	n.crash()
	wg.Wait()
}

// What waits for Raft when it ends hears whether the node stops or has failed.
func TestAwaitTellsWhyRaftEnded(t *testing.T) {
	simulate(t, func(t *sim) {
		stopped := startNode(t, cluster.Config{})
		stopped.waitReady()
		stopped.stop()
		err := stopped.Offer(t.Context())
		require.ErrorIs(t, err, cluster.ErrStopped)
		require.NotErrorIs(t, err, cluster.ErrFSMFailed)

		failed := startNode(t, cluster.Config{})
		failed.waitReady()
		_, err = failed.ProposeUnchecked(t.Context(), []byte("no entry at all"))
		require.ErrorIs(t, err, cluster.ErrFSMFailed)
		require.ErrorIs(t, failed.Ready(), cluster.ErrFSMFailed)
		require.Eventually(t, func() bool {
			err := failed.Offer(t.Context())
			return errors.Is(err, cluster.ErrFSMFailed) && !errors.Is(err, cluster.ErrStopped)
		}, 60*time.Second, 5*time.Millisecond)
		failed.eventually("it does not lead", func() bool { _, ok := failed.Leader(); return !ok })
		_, err = failed.write(t.Context(), 1)
		require.True(t, errors.Is(err, cluster.ErrFSMFailed) && errors.Is(err, cluster.ErrNoLeader), "%v", err)
	})
}

// A node whose state machine has failed goes on without Raft. Those who still send it Raft's messages give up after a
// while, and nothing is left of them.
func TestFailedNodeKeepsNoConnections(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		_, err := n.ProposeUnchecked(t.Context(), []byte("no entry at all"))
		require.ErrorIs(t, err, cluster.ErrFSMFailed)
		credentials, err := wire.Public("n1")
		require.NoError(t, err)
		other, err := wire.Open(wire.Config{Address: "127.0.0.1:0", ID: "n1", Network: t.net.Host("n1", "127.0.0.1"), Credentials: credentials, Refused: func(net.Addr, error) {}})
		require.NoError(t, err)
		defer other.Close()
		for range 20 {
			c, err := other.Dial(t.Context(), wire.Raft, "n0", n.Address())
			require.NoError(t, err)
			_, _ = c.Write([]byte{0, 0x80}) // an AppendEntries without anything in it
			_ = c.Close()                   // the node may have closed it before
		}
		n.eventually("no connection is left", func() bool { return n.metric("deucalion_cluster_connections") <= 2 }) // its own to itself
	})
}
