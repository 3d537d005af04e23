// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// pathMonitor finds the voters to which this node's large packets vanish, as they do on a path with a
// wrong MTU. Heartbeats, reports and small writes still pass, and the leader keeps committing, so no
// other signal shows that this node cannot forward its large writes and scrapes. A follower with
// such a path to the leader is not ready and gives up on the leader, which a majority then replaces.
//
// It probes only after a connection has died, and until the probes pass.
type pathMonitor struct {
	raft     *raftnode.Raft
	network  *raftnode.Network
	interval time.Duration // The least time between two probes of a node.

	mu     sync.Mutex      // Protects broken.
	broken map[string]bool // The result of the latest probe, by node ID.
}

// run probes until ctx is done. A probe that fails is a dead connection, and so requests the next.
func (p *pathMonitor) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.network.DeadConnections():
		}
		var probes sync.WaitGroup
		for _, id := range p.raft.OtherVoters() {
			probes.Go(func() { p.probe(ctx, id) })
		}
		timeutil.Sleep(ctx, p.interval)
		probes.Wait()
	}
}

func (p *pathMonitor) probe(ctx context.Context, id string) {
	drops := p.network.Listener().DropsLargePackets(ctx, id, p.network.Address(id))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken[id] = drops
}

func (p *pathMonitor) isBroken(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.broken[id]
}

// leaderErr returns an error if large packets to the leader vanish.
func (p *pathMonitor) leaderErr() error {
	leader, _ := p.raft.Leader()
	if p.isBroken(leader) {
		return fmt.Errorf("large packets to the leader %s are lost; check the MTU of the network between the nodes", leader)
	}
	return nil
}
