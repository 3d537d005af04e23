// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// A failed write of a snapshot is fatal, like a failed write to the log.
func TestFailedWriteIsFatal(t *testing.T) {
	simulate(t, func(t *sim) {
		exited := make(chan error, 1)
		n := startNode(t, cluster.Config{OnFatal: func(err error) { exited <- err }})
		n.waitReady()
		n.mustWrite(1)
		n.fsm.StopOnWriteError(&fs.PathError{Op: "read", Path: "x", Err: syscall.EIO})
		n.mustWrite(2)
		n.fsm.StopOnWriteError(&fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO})
		select {
		case err := <-exited:
			require.ErrorIs(t, err, durable.ErrWrite)
		case <-time.After(60 * time.Second):
			require.FailNow(t, "the node did not report a fatal error")
		}
		require.ErrorIs(t, n.Ready(), durable.ErrWrite)
		n.stop()
		n.start()
		n.waitReady()
		n.waitCount(2)
	})
}

// An entry that no node can apply would stop every node again after each restart. Propose must
// reject it on the leader and on followers.
func TestUnreadableEntriesStayOutOfTheLog(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		nobodyHas := entry.Import{ID: "00000000000000aa", Blocks: []blocks.Files{{Files: []blocks.File{{Path: "index", Size: 1}}}}}
		for _, n := range []*testNode{leader, rest[0]} {
			for _, entry := range [][]byte{
				nil, []byte("hello"), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level + 1}), entry.EncodeImport(nobodyHas),
			} {
				_, err := n.Requests.Propose(t.Context(), entry)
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

// A node that reads an entry of a newer version, as a newer leader could write it, exits with an
// error that names the cause. It does so again after a restart.
func TestNewerEntryIsFatal(t *testing.T) {
	format, kind := entry.EncodeNoop(), entry.EncodeNoop()
	format[0]++
	kind[1] = 200
	for want, b := range map[string][]byte{"format version 3": format, "kind 200": kind} {
		t.Run(want, func(t *testing.T) {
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
						require.ErrorContains(t, err, want)
					case <-time.After(time.Minute):
						t.Fatal("the node did not report a fatal error")
					}
					n.crash()
					n.start()
				}
			})
		})
	}
}

// The futures that are still in Raft's queues at shutdown must complete, so that no caller blocks.
// Which ones are affected is a matter of chance, so the node crashes several times under a load
// that keeps the queues full.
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

// A caller that waits for Raft can distinguish a shutdown from a failure of the FSM.
func TestAwaitReportsWhyRaftStopped(t *testing.T) {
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
		failed.eventually("the node knows no leader", func() bool { _, ok := failed.Roster.Leader(); return !ok })
		_, err = failed.write(t.Context(), 1)
		require.True(t, errors.Is(err, cluster.ErrFSMFailed) && errors.Is(err, cluster.ErrNoLeader), "%v", err)
	})
}

// A node whose FSM has failed keeps running without Raft. The connections of peers that still send
// it Raft messages must not leak.
func TestFailedNodeKeepsNoConnections(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		_, err := n.ProposeUnchecked(t.Context(), []byte("no entry at all"))
		require.ErrorIs(t, err, cluster.ErrFSMFailed)
		credentials, err := transport.InsecureCredentials("n1")
		require.NoError(t, err)
		other, err := transport.Open(transport.Config{Address: "127.0.0.1:0", ID: "n1", Network: t.net.Host("n1", "127.0.0.1"), Credentials: credentials, Refused: func(net.Addr, error) {}})
		require.NoError(t, err)
		defer other.Close()
		for range 20 {
			c, err := other.Dial(t.Context(), transport.Raft, "n0", n.Roster.Address())
			require.NoError(t, err)
			_, _ = c.Write([]byte{0, 0x80}) // An empty AppendEntries request.
			_ = c.Close()                   // The node may have closed the connection already.
		}
		// The node's connections to itself remain.
		n.eventually("the connections are closed", func() bool { return n.metric("deucalion_cluster_connections") <= 2 })
	})
}
