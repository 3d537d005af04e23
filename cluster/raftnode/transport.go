// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

// The code in transport*.go implements the hashicorp/raft transport on top of package transport. It
// filters out RPCs that would be unsafe for the local node to process, paces replication to slow
// and idle followers, and holds workarounds for defects in hashicorp/raft.

import (
	"bytes"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Timeout is the shortest I/O deadline of a Raft RPC. See RPCTimeout.
const Timeout = 10 * time.Second

// RPCTimeout returns the I/O deadline of a Raft RPC. Raft scales it up for large snapshots.
func RPCTimeout(electionTimeout time.Duration) time.Duration { return max(Timeout, 2*electionTimeout) }

// Transport is a raft.NetworkTransport with the heartbeat fast path disabled.
//
// Workaround for hashicorp/raft#695 (safety): a heartbeat with a higher term, handled on the
// transport's goroutine, changes the term and state concurrently with Raft's main loop. Two nodes
// can then commit different entries at the same index. Without a heartbeat handler, the transport
// delivers heartbeats through the main loop.
//
// Cost: about 3% fewer acknowledged writes during network partitions. Also, a follower that is
// restoring a snapshot or writing to a slow disk does not respond to heartbeats, which counts
// against the leader's lease.
//
// Test: TestTransportHasNoHeartbeatFastPath. The workaround can be removed when Raft handles
// heartbeats on the main loop (hashicorp/raft#701).
type Transport struct {
	*raft.NetworkTransport // Provides all methods that are not overridden here.
	filter                 *filter
	*pacer
	*idler
	heartbeats *heartbeatFilter
	limits     *batchLimits
	transfers  *slowTransfers
	log        raft.LogStore  // See TransportConfig.Log.
	followers  *followerWatch // A pointer, because Transport must stay comparable.

	segmentBytes int // See TransportConfig.SegmentBytes.
}

// Consumer implements raft.Transport. It delivers the RPCs that pass the filter.
func (t Transport) Consumer() <-chan raft.RPC { return t.filter.out }

// RejectsEntries reports whether this node has rejected the leader's latest entries for lack of disk
// space.
func (t Transport) RejectsEntries() bool { return t.filter.diskFull.Load() }

// LearnCommit tells this follower that the leader of term has committed index. Raft applies the
// entries up to index as soon as it has them.
func (t Transport) LearnCommit(term, index uint64) { t.filter.commits.learn(term, index) }

// StopIdling ends all current and future pauses of requests and heartbeats, and makes further ones
// fail. It must be called when Raft starts to shut down, because Raft waits for them.
func (t Transport) StopIdling() {
	t.idler.StopIdling()
	t.heartbeats.stop()
}

// Close closes the underlying transport and stops the filter.
func (t Transport) Close() error {
	err := t.NetworkTransport.Close()
	t.filter.close()
	return err
}

// SetHeartbeatHandler implements raft.Transport. It deliberately does nothing; see Transport.
func (Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// clusterIDSeparator precedes the cluster ID in the result of EncodePeer. It cannot occur in an
// address.
const clusterIDSeparator = "#"

// EncodePeer implements raft.Transport. The result includes the node ID because voters persist it
// as the candidate they voted for. With only the address, a node that took over another node's
// address could be granted that node's vote again in the same term.
//
// Every RPC carries the result as its sender address, so it also includes the cluster ID, once
// known, for the filter to check.
func (t Transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	return t.withClusterID([]byte(string(id) + "@" + string(addr)))
}

// withClusterID returns peer with the local cluster ID appended, if the ID is known.
func (t Transport) withClusterID(peer []byte) []byte {
	peer, _, _ = bytes.Cut(peer, []byte(clusterIDSeparator))
	if c := t.filter.view.Cluster(); c != "" {
		peer = append(slices.Clip(peer), clusterIDSeparator+c...)
	}
	return peer
}

// AppendEntries implements raft.Transport. It refreshes the cluster ID in the header, because Raft
// builds the heartbeat header once per term and the first term starts before the cluster has an ID.
//
// It also limits the bytes in args.Entries, because Raft limits only their number.
func (t Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.heartbeats.awaitNeed(id, args) && !t.followers.has(id, args.Term) {
		// A heartbeat of a former leader would delay the election. Raft ignores the response by now.
		resp.Term, resp.Success = args.Term, true
		return nil
	}
	// Raft picks at random between its shutdown and pending work, and waits for each request. An
	// unresponsive follower could therefore delay the shutdown by any number of timeouts.
	if t.isStopped() {
		return raft.ErrTransportShutdown
	}
	size, full, err := t.loadBatch(args, min(t.limits.get(id), t.segmentBytes))
	if err != nil {
		return err
	}
	if len(args.Entries) > 0 {
		t.transfers.begin(id, args)
	}
	req := *args
	req.Addr = t.withClusterID(args.Addr)
	start := time.Now()
	err = t.NetworkTransport.AppendEntries(id, target, &req, resp)
	if err != nil && t.awaitReturn(id, &req) && !t.isStopped() {
		start = time.Now()
		err = t.NetworkTransport.AppendEntries(id, target, &req, resp)
	}
	t.heartbeats.observe(id, &req, start, err == nil && resp.Success)
	if len(req.Entries) > 0 {
		t.limits.observe(id, size, full, time.Since(start), err)
	}
	switch {
	case err != nil:
	case !resp.Success:
		t.limits.rejected(id)
	case len(req.Entries) > 0:
		t.afterAppend(id, &req, size)
	default:
		t.afterEmptyAppend(id, &req)
	}
	return err
}

// TransportConfig configures a Transport.
type TransportConfig struct {
	Door      *transport.Transport
	Advertise string                 // Address advertised to peers.
	Address   func(id string) string // Returns a node's address, or "" if unknown.
	Recovery  *rejoin.State
	// Space returns what decides whether entries are accepted.
	Space     func() disk.Reserve
	View      TransportView
	Committed func() uint64 // Returns Raft's commit index.
	// CommitLimit returns the highest commit index to pass on to Raft from the leader.
	CommitLimit func() uint64
	// Backlogged reports whether CommitLimit may be in effect on a follower, which then needs the
	// commit index repeated.
	Backlogged func(id string) bool
	// IdlePause returns how long replication to a follower pauses while there is nothing to send. It
	// must be well below the follower's heartbeat timeout.
	IdlePause func(id string) time.Duration
	// FollowerState reports whether this node replicates to id in term, and whether id is down.
	FollowerState func(id string, term uint64) (isFollower, isDown bool)
	// Log has the payloads of the entries to send, if Raft was given raftlog.WithoutPayloads.
	Log raft.LogStore
	// SegmentBytes limits the size of a request, because a follower can only limit the growth of its log
	// between two requests.
	SegmentBytes int
	Logger       hclog.Logger
}

// newTransport returns a Transport that delivers no RPCs until Start is called. Raft closes the
// Transport when it shuts down.
func newTransport(c TransportConfig) Transport {
	timeout := RPCTimeout(c.Door.ElectionTimeout())
	transfers := &slowTransfers{committed: c.Committed, requests: map[raft.ServerID]slowRequest{}}
	t := Transport{NetworkTransport: newNetworkTransport(c.Address, raft.NetworkTransportConfig{
		Logger: c.Logger,
		Stream: &streamLayer{
			Listener: c.Door.Listener(transport.Raft), advertise: stringAddr(c.Advertise),
			transport: c.Door, transfers: transfers,
		},
		MaxPool: maxPool,
		// Workaround for hashicorp/raft#612 (liveness): with pipelining, one failed StoreLogs on a
		// follower permanently stops replication to it while heartbeats continue, and the leader's
		// Shutdown hangs. A value of 1 disables pipelining.
		//
		// Cost: none on a LAN with a round-trip time below 0.1 ms, and up to a third of the
		// throughput at 1 ms. The workaround can be removed when the issue is fixed, but a pipeline
		// must then load the payloads as AppendEntries does.
		MaxRPCsInFlight: 1,
		Timeout:         timeout,
	})}
	t.filter = newFilter(t.NetworkTransport.Consumer(), c.Recovery, c.Space, c.CommitLimit, c.View)
	t.log, t.followers = c.Log, &followerWatch{c.FollowerState}
	t.pacer, t.idler = newPacer(c.Committed), &idler{backlogged: c.Backlogged, pause: c.IdlePause}
	t.heartbeats = &heartbeatFilter{maxAge: c.Door.ElectionTimeout() * 3 / 10} // Longer than an idle pause.
	t.segmentBytes = c.SegmentBytes
	t.transfers = transfers
	t.limits = &batchLimits{target: timeout / 5, bytes: map[raft.ServerID]int{}}
	return t
}

// Start begins delivering RPCs. Call it after Raft has started, because the filter needs Raft's
// term and configuration.
func (t Transport) Start() { t.filter.wg.Go(t.filter.run) }
