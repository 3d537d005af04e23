// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/wire"
)

// The intervals between test connections to a voter. Each costs a TLS handshake.
const (
	dialSuspectInterval  = time.Second // Some node cannot reach the voter.
	dialLeaderInterval   = 5 * time.Second
	dialFollowerInterval = time.Minute
)

// reachability tracks which voters this node cannot reach. Polls are not enough to tell, because
// they use a long-lived connection, which survives a new firewall rule or a full accept queue.
type reachability struct {
	raft    *raftHandle
	network *network
	peers   *peers.Table

	mu       sync.Mutex
	rejected []string // The voters to which the latest test connection has failed.
}

// unreachable returns the other voters that do not respond or do not accept connections.
func (r *reachability) unreachable() []string {
	return slices.DeleteFunc(r.raft.otherVoters(), func(id string) bool { return r.peers.Responsive(id) && !r.dialFailed(id) })
}

func (r *reachability) dialFailed(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.rejected, id)
}

// run makes test connections until ctx is done.
func (r *reachability) run(ctx context.Context) {
	var dialed map[string]time.Time
	for ; ctx.Err() == nil; Sleep(ctx, dialSuspectInterval) {
		voters := r.raft.otherVoters()
		previous := dialed
		dialed = make(map[string]time.Time, len(voters))
		failed := make([]string, len(voters))
		var wg sync.WaitGroup
		for i, id := range voters {
			switch last, known := previous[id]; {
			case !known || !r.peers.Responsive(id):
				dialed[id] = time.Now() // The polls are opening a new connection anyway.
			case time.Since(last) < r.interval(id, voters):
				dialed[id] = last
			default:
				dialed[id] = time.Now()
				wg.Go(func() {
					if !r.accepts(ctx, id) {
						failed[i] = id
					}
				})
			}
		}
		wg.Wait()
		r.mu.Lock()
		r.rejected = failed
		r.mu.Unlock()
	}
}

// interval returns the time between two test connections to voter id.
func (r *reachability) interval(id string, voters []string) time.Duration {
	if r.dialFailed(id) {
		return 0
	}
	for _, report := range r.peers.Fresh(voters) {
		if slices.Contains(report.Fitness.CannotReach, id) {
			return 0
		}
	}
	if leader, _ := r.raft.leader(); leader == id {
		return dialLeaderInterval
	}
	return dialFollowerInterval
}

// accepts reports whether voter id accepts a new connection.
func (r *reachability) accepts(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, wire.DialTimeout)
	defer cancel()
	conn, err := r.network.listener.Dial(ctx, wire.HTTP, id, r.network.address(id))
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
