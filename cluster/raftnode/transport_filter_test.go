// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// send passes a request through f and returns the filter's response, or nil if the request reaches
// Raft.
func send(t *testing.T, f *filter, in chan raft.RPC, command any) *raft.RPCResponse {
	t.Helper()
	response := make(chan raft.RPCResponse, 1)
	in <- raft.RPC{Command: command, RespChan: response}
	select {
	case <-f.out:
		return nil
	case r := <-response:
		return &r
	case <-time.After(10 * time.Second):
		t.Fatal("timed out waiting for a response")
		return nil
	}
}

// testView returns the view of a node in term 3 with an empty configuration.
func testView(cluster *string) TransportView {
	return TransportView{
		Cluster: func() string { return *cluster },
		Term:    func() uint64 { return 3 },
		Servers: func() []raft.Server { return nil },
	}
}

func testFilter(t *testing.T, a *rejoin.State, d *disk.Monitor) (*filter, chan raft.RPC) {
	in := make(chan raft.RPC)
	unlimited := func() uint64 { return math.MaxUint64 }
	f := newFilter(in, a, func() disk.Reserve { return disk.ReserveOf(d) }, unlimited, testView(new(string)))
	f.wg.Go(f.run)
	t.Cleanup(f.close)
	return f, in
}

func from(id string) raft.RPCHeader { return raft.RPCHeader{ID: []byte(id)} }

// A node that has lost its persisted vote may have voted in any term, so it must not help the
// leader of an earlier term commit.
func TestRecoveringNodeRejectsStaleLeader(t *testing.T) {
	dir := t.TempDir()
	a, err := rejoin.Open(dir, true, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	f, in := testFilter(t, a, &disk.Monitor{})
	entries := func(term uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{RPCHeader: from("a"), Term: term}
	}
	require.ErrorIs(t, send(t, f, in, entries(4)).Error, errRecovering, "the minimum term is not known yet")
	_, err = a.Term(3)
	require.Error(t, err, "reporting a term could confirm a stale leader")

	a.SetMinTerm(5, "")
	r := send(t, f, in, entries(4)).Response.(*raft.AppendEntriesResponse)
	require.Equal(t, uint64(5), r.Term)
	require.False(t, r.Success)
	require.Nil(t, send(t, f, in, entries(5)))
	term, err := a.Term(3)
	require.NoError(t, err)
	require.Equal(t, uint64(5), term)

	vote := func(id string, term uint64) any {
		return &raft.RequestVoteRequest{RPCHeader: from(id), Term: term}
	}
	require.False(t, send(t, f, in, vote("a", 9)).Response.(*raft.RequestVoteResponse).Granted)
	preVote := &raft.RequestPreVoteRequest{RPCHeader: from("a"), Term: 9}
	require.False(t, send(t, f, in, preVote).Response.(*raft.RequestPreVoteResponse).Granted)
	require.Error(t, send(t, f, in, &raft.TimeoutNowRequest{RPCHeader: from("a")}).Error)
	a.SetMinTerm(5, "a") // "a" is the other voter of a two-node cluster.
	require.NotNil(t, send(t, f, in, vote("a", 4)))
	require.Nil(t, send(t, f, in, vote("a", 6)))
	require.NotNil(t, send(t, f, in, vote("b", 6)))

	require.NoError(t, a.End())
	require.Nil(t, send(t, f, in, vote("b", 6)))
	require.Nil(t, send(t, f, in, entries(1)))
	again, err := rejoin.Open(dir, false, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Nil(t, again.Get())
}

// A delayed request is forwarded as soon as the minimum term is known.
func TestRecoveringNodeDelaysLeaderRequest(t *testing.T) {
	a, err := rejoin.Open(t.TempDir(), true, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	f, in := testFilter(t, a, &disk.Monitor{})
	in <- raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: from("a"), Term: 5}, RespChan: make(chan raft.RPCResponse, 1)}
	a.SetMinTerm(5, "")
	select {
	case <-f.out:
	case <-time.After(10 * time.Second):
		t.Fatal("the request was never forwarded")
	}
}

// A new node's agreement to bootstrap applies only to the cluster that it agreed to form.
func TestBootstrapAppliesToOneCluster(t *testing.T) {
	dir := t.TempDir()
	a, err := rejoin.Open(dir, true, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, a.AgreeToBootstrap([]string{"a", "b"}))
	a, err = rejoin.Open(dir, false, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.True(t, a.MayVote("a", 2))
	require.False(t, a.MayVote("z", 2))
	ok, _, _ := a.MayFollow("b", 2)
	require.True(t, ok)
	require.True(t, a.MayCampaign())
	ok, wait, _ := a.MayFollow("z", 2)
	require.True(t, !ok && wait)
	require.False(t, a.MayVote("a", 2), "the node now belongs to z's cluster")
	require.False(t, a.MayCampaign())

	// A corrupt recovery marker still puts the node into recovery.
	name := filepath.Join(dir, "recovering")
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	b[4] ^= 1
	require.NoError(t, os.WriteFile(name, b, 0o644))
	a, err = rejoin.Open(dir, false, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NotEmpty(t, a.Reason())
}

func TestDiskFilter(t *testing.T) {
	free := int64(2000)
	d := disk.New(t.TempDir(), 1000, func(string) (int64, int64, error) { return free, 1 << 20, nil },
		slog.New(slog.DiscardHandler))
	setFree := func(bytes int64, othersWithSpace int) {
		free = bytes
		d.Measure()
		d.UpdateQuorum(3, othersWithSpace)
	}
	f, in := testFilter(t, &rejoin.State{}, d)
	entries := &raft.AppendEntriesRequest{RPCHeader: from("a"), Term: 5, Entries: []*raft.Log{{Index: 1}}}
	require.Nil(t, send(t, f, in, entries))
	setFree(900, 1)
	require.Nil(t, send(t, f, in, entries), "entries must be accepted when no quorum has free space")
	setFree(900, 2)
	require.Nil(t, send(t, f, in, entries), "a low follower must get the entries that free its disk")
	install := &raft.InstallSnapshotRequest{
		RPCHeader: from("a"), Term: 5,
		Configuration: raft.EncodeConfiguration(raft.Configuration{}),
	}
	require.Nil(t, send(t, f, in, install), "the fetcher decides whether a snapshot fits")
	setFree(400, 0)
	require.ErrorIs(t, send(t, f, in, entries).Error, errDiskFull)
	require.ErrorIs(t, send(t, f, in, install).Error, errDiskFull)
	require.Nil(t, send(t, f, in, &raft.AppendEntriesRequest{RPCHeader: from("a"), Term: 5}), "heartbeats must pass")
	require.Nil(t, send(t, f, in, &raft.RequestVoteRequest{RPCHeader: from("a"), Term: 5}))
}

// memberView returns the view of a node in cluster "c" with members a, b and d.
func memberView() TransportView {
	return TransportView{
		Cluster: func() string { return "c" },
		Term:    func() uint64 { return 5 },
		Servers: func() []raft.Server { return []raft.Server{{ID: "a"}, {ID: "b"}, {ID: "d"}} },
	}
}

func sender(id, cluster string) raft.RPCHeader {
	if cluster != "" {
		cluster = clusterIDSeparator + cluster
	}
	return raft.RPCHeader{ProtocolVersion: 3, ID: []byte(id), Addr: []byte(id + "@1.2.3.4:5" + cluster)}
}

var goodConfiguration = raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "x"}}})

func TestForeignRPCsDoNotReachRaft(t *testing.T) {
	f, in := testFilter(t, &rejoin.State{}, &disk.Monitor{})
	f.view = memberView()
	for _, c := range []struct {
		name, id, cluster string
		ok                bool
	}{
		{"a member", "b", "c", true},
		{"a member that does not know the cluster's id yet", "b", "", true},
		{"a member that was added while this node was down", "new", "c", true},
		{"a non-member", "ghost", "", false},
		{"a non-member without an ID", "", "", false},
		{"a node of another cluster", "b", "x", false},
	} {
		h := sender(c.id, c.cluster)
		for _, r := range []any{
			&raft.AppendEntriesRequest{RPCHeader: h, Term: 6},
			&raft.InstallSnapshotRequest{RPCHeader: h, Term: 6, Configuration: goodConfiguration},
			&raft.RequestVoteRequest{RPCHeader: h, Term: 6},
			&raft.RequestPreVoteRequest{RPCHeader: h, Term: 6},
			&raft.TimeoutNowRequest{RPCHeader: h},
		} {
			rejected := send(t, f, in, r)
			require.Equal(t, c.ok, rejected == nil, "%s: %T", c.name, r)
			if rejected != nil {
				require.ErrorIs(t, rejected.Error, transport.ErrWrongNode, "%s: %T", c.name, r)
			}
		}
	}

	fresh := testView(new(string)) // A node without state accepts RPCs from any sender.
	require.NoError(t, fresh.check(&raft.AppendEntriesRequest{RPCHeader: sender("a", "c"), Term: 900}))
	require.NoError(t, fresh.check(&raft.RequestVoteRequest{RPCHeader: sender("a", ""), Term: 1}))
}

// Heartbeats must be delivered through Consumer to Raft's main loop, even though Raft sets a
// heartbeat handler.
func TestTransportHasNoHeartbeatFastPath(t *testing.T) {
	newTransport := func() *raft.NetworkTransport {
		x, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, x.Close()) })
		return x
	}
	in, out := newTransport(), newTransport()
	response := func(rpc raft.RPC, slow bool) { rpc.Respond(&raft.AppendEntriesResponse{Success: slow}, nil) }
	Transport{NetworkTransport: in}.SetHeartbeatHandler(func(rpc raft.RPC) { response(rpc, false) })
	go func() { response(<-in.Consumer(), true) }()
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte("a")}, Term: 1}
	var resp raft.AppendEntriesResponse
	require.NoError(t, out.AppendEntries("a", in.LocalAddr(), heartbeat, &resp))
	require.True(t, resp.Success, "the heartbeat took the fast path")
}
