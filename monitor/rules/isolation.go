// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// A node that reaches neither a peer nor an Alertmanager has probably lost its own network, so all
// of its scrapes fail. When the network returns, it reaches the Alertmanagers some seconds before it
// rejoins the cluster, and it may even become an island only then. This file holds an island's alerts
// for that time. They are discarded with the term, or sent late if the quorum is really lost.

const (
	// rejoinTime is how long a node may need to leave island mode after its network has returned.
	rejoinTime = 15 * time.Second
	// pingInterval is the pause between attempts to reach an Alertmanager.
	pingInterval = 2 * time.Second
	// maxHoldTime is how long a batch is held before it counts as dropped.
	maxHoldTime = 2 * rejoinTime
	// holdPollInterval is how often a batch that is held checks whether it may be sent.
	holdPollInterval = 100 * time.Millisecond
)

var errIsolated = errors.New("this node reaches neither another node nor an Alertmanager; check its network")

// isolation tracks whether this node has a network. Safe for concurrent use.
type isolation struct {
	peers     Peers
	discovery *alertmanagerDiscovery

	offline    atomic.Bool               // Set until the network is proven to work.
	returnedAt atomic.Pointer[time.Time] // When the network last returned. Nil if it was never lost.
	sentAt     atomic.Pointer[time.Time] // When await last returned nil. May be nil.
}

// watch tests the network whenever this node has lost all of its peers, until ctx is done.
func (i *isolation) watch(ctx context.Context) {
	timeutil.Sleep(ctx, pingInterval) // A node that starts needs a moment to find its peers.
	for ctx.Err() == nil {
		changed := i.peers.Roster.MembersChanged()
		if i.isAlone() {
			i.watchAlone(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// watchAlone pings the Alertmanagers until a peer returns or ctx is done.
func (i *isolation) watchAlone(ctx context.Context) {
	isAlone := func() bool { return ctx.Err() == nil && i.isAlone() }
	i.offline.Store(true)
	for isAlone() && len(i.remoteAlertmanagers()) == 0 { // As just after a start.
		timeutil.Sleep(ctx, pingInterval)
	}
	// Only a prompt first response proves that the network was never lost. A slow one may have waited
	// for it to return. Later responses may be slow, or a slow Alertmanager would never get alerts.
	for start := time.Now(); isAlone(); timeutil.Sleep(ctx, pingInterval) {
		switch {
		case !i.pingAlertmanagers(ctx):
			i.offline.Store(true)
		case time.Since(start) < pingInterval:
			i.offline.Store(false)
		default:
			i.recordReturn()
		}
	}
	i.recordReturn()
}

// recordReturn records that the network works.
func (i *isolation) recordReturn() {
	if i.offline.Load() {
		i.returnedAt.Store(new(time.Now()))
		i.offline.Store(false)
	}
}

// isAlone reports whether the cluster has other voters, and no other node is alive.
func (i *isolation) isAlone() bool {
	return len(i.peers.Roster.Voters()) > 1 && len(otherMembers(i.peers)) == 0
}

// remoteAlertmanagers returns the URLs of the discovered Alertmanagers that need a network.
func (i *isolation) remoteAlertmanagers() []string {
	return slices.DeleteFunc(i.discovery.relayURLs(), i.isOnThisMachine)
}

// pingAlertmanagers reports whether a remote Alertmanager responds to an empty batch, with any status.
func (i *isolation) pingAlertmanagers(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var requests sync.WaitGroup
	var responded atomic.Bool
	for _, url := range i.remoteAlertmanagers() {
		for _, e := range i.discovery.endpointsOf(url) {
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

// holdsAlerts reports whether this node has no network, or has not had the time to rejoin.
func (i *isolation) holdsAlerts() bool {
	if i.offline.Load() {
		return true
	}
	returnedAt := i.returnedAt.Load()
	return returnedAt != nil && time.Since(*returnedAt) < rejoinTime
}

// await returns nil as soon as an island may send alerts to a queue. An Alertmanager on this machine
// gets them at once, because it may be the only one left.
func (i *isolation) await(ctx context.Context, queue string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, maxHoldTime, errIsolated)
	defer cancel()
	for i.holdsAlerts() && !i.isOnThisMachine(queue) {
		timeutil.Sleep(ctx, holdPollInterval)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	i.sentAt.Store(new(time.Now()))
	return nil
}

// lastSent returns when this node last sent alerts as an island, or the zero time.
func (i *isolation) lastSent() time.Time {
	if at := i.sentAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
