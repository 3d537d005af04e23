// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package raftnet carries Raft's messages through the door, and keeps from Raft what it must not hear.
package raftnet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
)

const (
	// Timeout bounds a call, but for what it takes to send much.
	Timeout = 10 * time.Second
	// maxBatchBytes bounds the entries of one message, unless one of them alone is larger.
	maxBatchBytes = 8 << 20
)

// Transport is raft.NetworkTransport without its heartbeat fast path.
//
// Workaround for hashicorp/raft#695 (safety): a heartbeat with a newer term, handled on the transport's goroutine,
// changes term and state under the feet of the main loop; two nodes may then commit different entries at one
// index. Without a handler the transport sends heartbeats through the main loop.
// Cost: about 3 % fewer acknowledged writes while links are being cut; a follower that is busy restoring a snapshot or
// writing to a slow disk does not answer heartbeats meanwhile, so that its silence counts against the leader's lease.
// Test: TestTransportHasNoHeartbeatFastPath. May go when raft handles heartbeats under the main loop (PR #701).
type Transport struct {
	*raft.NetworkTransport // embedded, not wrapped: what is not said here is its
	filter                 *filter
	*pacer
}

func (t Transport) Consumer() <-chan raft.RPC { return t.filter.out }

// RequestVote implements raft.Transport. A node without a vote does not ask for others': that of one that recovers would
// be its own, and could make it the leader of a cluster of two.
func (t Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.filter.recovery.MayStand() {
		*resp = raft.RequestVoteResponse{Term: args.Term}
		return nil
	}
	return t.NetworkTransport.RequestVote(id, target, args, resp)
}

func (t Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.filter.recovery.MayStand() {
		*resp = raft.RequestPreVoteResponse{Term: args.Term}
		return nil
	}
	return t.NetworkTransport.RequestPreVote(id, target, args, resp)
}

func (t Transport) Close() error {
	err := t.NetworkTransport.Close()
	t.filter.close()
	return err
}

// SetHeartbeatHandler implements raft.Transport by doing nothing, see the type.
func (t Transport) SetHeartbeatHandler(f func(raft.RPC)) {
	if plant.HeartbeatFastPath {
		t.NetworkTransport.SetHeartbeatHandler(f)
	}
}

// clusterMark stands before the id of the cluster in what EncodePeer returns. It is in no address.
const clusterMark = "#"

// EncodePeer implements raft.Transport. Voters remember by this string to whom they gave the vote of a term; with an
// address alone, a node that takes over another one's address could be given that one's vote a second time. Each message
// carries it as the address of its sender, so the id of the cluster is in it once that is known, see filter.
func (t Transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	return t.marked([]byte(string(id) + "@" + string(addr)))
}

// marked returns peer with the id of this node's cluster, once that is known.
func (t Transport) marked(peer []byte) []byte {
	peer, _, _ = bytes.Cut(peer, []byte(clusterMark))
	if c := t.filter.view.Cluster(); c != "" {
		peer = append(slices.Clip(peer), clusterMark+c...)
	}
	return peer
}

// AppendEntries implements raft.Transport. Raft makes the header of its heartbeats once a term, in the first one before
// the cluster has its id. It counts entries and not their bytes: what is too much for one message is taken out of args, and
// Raft goes on behind the last entry that is left.
func (t Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	size := 0
	for i, e := range args.Entries {
		if size += len(e.Data); i > 0 && size > maxBatchBytes {
			args.Entries = args.Entries[:i]
			break
		}
	}
	req := *args
	req.Addr = t.marked(args.Addr)
	err := t.NetworkTransport.AppendEntries(id, target, &req, resp)
	if err == nil && resp.Success && len(req.Entries) > 0 {
		t.stored(id, &req, size)
	}
	return err
}

// Config of a Transport.
type Config struct {
	Door      *wire.Door
	Advertise string                 // address
	Address   func(id string) string // where a node is now, "" if that is not known
	Recovery  *recovery.State
	Disk      *diskspace.Disk
	View      View
	Committed func() uint64 // Raft's commit index
	Logger    hclog.Logger
}

// New returns a Transport that passes nothing on before Start. Raft closes it.
func New(c Config) Transport {
	t := Transport{NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: addresses(c.Address),
		Logger:                c.Logger,
		Stream:                &streamLayer{Listener: c.Door.Listener(wire.Raft), advertise: stringAddr(c.Advertise), door: c.Door},
		MaxPool:               4,
		// Workaround for hashicorp/raft#612 (liveness): with pipelining, one failed StoreLogs on a follower ends
		// replication to it for good while heartbeats go on, and Shutdown of the leader hangs. 1 = no pipelining.
		// Cost: none on a LAN below 0.1 ms, up to a third of the throughput at 1 ms. May go when the issue is closed.
		MaxRPCsInFlight: 1,
		Timeout:         Timeout,
	})}
	t.filter = newFilter(t.NetworkTransport.Consumer(), c.Recovery, c.Disk, c.View)
	t.pacer = newPacer(c.Committed)
	return t
}

// Start lets messages pass. Before Raft has started, there is nothing to hold them against.
func (t Transport) Start() { t.filter.wg.Go(t.filter.run) }

// streamLayer gives Raft its connections.
type streamLayer struct {
	net.Listener
	advertise net.Addr
	door      *wire.Door
}

// Addr implements net.Listener; Raft tells it to the others.
func (s *streamLayer) Addr() net.Addr { return s.advertise }

// Dial implements raft.StreamLayer. The target carries the id of the node that is meant.
func (s *streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr := SplitTarget(target)
	if id == "" {
		return nil, errors.New("target without a node id")
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, wire.DialTimeout))
	defer cancel()
	return s.door.Dial(ctx, wire.Raft, id, addr)
}

// stringAddr is a net.Addr that may hold a host name.
type stringAddr string

func (stringAddr) Network() string { return "tcp" }

func (a stringAddr) String() string { return string(a) }

// addresses has Raft dial nodes where they are now.
type addresses func(id string) string

func (a addresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	addr := a(string(id))
	if addr == "" {
		return "", fmt.Errorf("no address of node %s", id)
	}
	return Target(string(id), addr), nil
}

// Target is the address of a node with its id before it: the door asks for it.
func Target(id, address string) raft.ServerAddress { return raft.ServerAddress(id + "@" + address) }

// SplitTarget undoes Target. An address without an id stays as it is.
func SplitTarget(a raft.ServerAddress) (id, addr string) {
	if i := strings.LastIndexByte(string(a), '@'); i >= 0 {
		return string(a[:i]), string(a[i+1:])
	}
	return "", string(a)
}

// EndWith makes a future that nobody has waited for yet answer when Raft ends, which closes dead.
//
// Workaround: Raft 1.7.3 forgets what is in its queues when it ends, entries that were proposed and entries that were
// committed and not applied, and Error of their futures never returns. Each future has a channel that would end it, but
// for those that callers get Raft leaves it nil. Cost: one look-up by reflection a future. Test:
// TestForgottenFutures. May go when Raft answers them or sets the channel.
func EndWith(f raft.Future, dead chan struct{}) raft.Future {
	v := reflect.Indirect(reflect.ValueOf(f))
	if v.Kind() != reflect.Struct {
		return f
	}
	end := reflect.ValueOf(dead)
	if c := v.FieldByName("ShutdownCh"); c.IsValid() && c.CanSet() && c.Type() == end.Type() && c.IsNil() {
		c.Set(end)
	}
	return f
}

// LazyFuture calls Raft only in Error: Snapshot blocks until Raft's snapshot goroutine is free.
type LazyFuture func() error

func (f LazyFuture) Error() error { return f() }
