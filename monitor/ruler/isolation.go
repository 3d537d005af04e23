// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// An island that reaches neither a peer nor an Alertmanager has probably lost its own network, so
// its rules find all targets down. When the network returns, it reaches the Alertmanagers some
// seconds before it rejoins the cluster. This file holds its alerts for that time. They are
// discarded with the term, or sent late if the quorum is really lost.

const (
	// rejoinTime is how long a node may need to leave island mode after its network has returned.
	rejoinTime = 15 * time.Second
	// pingInterval is the pause between attempts to reach an Alertmanager. An answer that takes longer
	// may have waited for the network to return.
	pingInterval = 2 * time.Second
	// maxHoldTime is how long a batch is held before it counts as dropped.
	maxHoldTime = 2 * rejoinTime
)

var errIsolated = errors.New("this node reaches neither another node nor an Alertmanager; check its network")

// hasLostAllPeers reports whether the cluster has other voters, and no other node is alive. p may be
// nil.
func hasLostAllPeers(p Peers) bool {
	return p != nil && len(p.Voters()) > 1 && len(otherMembers(p)) == 0
}

// watchIsolation closes n.connected once this node has a network, and has had the time to rejoin.
func (n *termNotifier) watchIsolation() {
	isAlone := func() bool { return n.ctx.Err() == nil && hasLostAllPeers(n.relay.peers) }
	for isAlone() && len(n.remoteAlertmanagers()) == 0 { // As just after a start.
		cluster.Sleep(n.ctx, pingInterval)
	}
	start := time.Now()
	for isAlone() && !n.pingAlertmanagers() {
		cluster.Sleep(n.ctx, pingInterval)
	}
	hadNetwork := isAlone() && time.Since(start) < pingInterval
	if !hadNetwork {
		cluster.Sleep(n.ctx, rejoinTime)
	}
	if n.ctx.Err() == nil {
		close(n.connected)
	}
}

// remoteAlertmanagers returns the URLs of the discovered Alertmanagers that need a network.
func (n *termNotifier) remoteAlertmanagers() []string {
	return slices.DeleteFunc(n.discovery.relayURLs(), isOnThisMachine)
}

// pingAlertmanagers reports whether a remote Alertmanager responds to an empty batch, with any status.
func (n *termNotifier) pingAlertmanagers() bool {
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	var requests sync.WaitGroup
	var responded atomic.Bool
	for _, url := range n.remoteAlertmanagers() {
		for _, e := range n.discovery.endpointsOf(url) {
			requests.Go(func() {
				if _, err := e.send(ctx, url, []byte("[]"), false); err == nil {
					responded.Store(true)
					cancel()
				}
			})
		}
	}
	requests.Wait()
	return responded.Load()
}

// awaitConnected returns nil as soon as alerts may be sent to a queue. An Alertmanager on this machine
// gets them at once, because it may be the only one left.
func (n *termNotifier) awaitConnected(queue string) error {
	if n.connected == nil || isOnThisMachine(queue) {
		return nil
	}
	select {
	case <-n.connected:
		return nil
	case <-n.ctx.Done():
		return n.ctx.Err()
	case <-time.After(maxHoldTime):
		return errIsolated
	}
}
