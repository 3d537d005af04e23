// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"log/slog"
	"reflect"
	"time"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/internal/clone"
)

// The intervals of cloneGuard before and after the node has caught up at its place.
const (
	unsettledInterval = time.Second
	settledInterval   = time.Minute
)

// cloneGuard records where this node runs, and stops a clone whose original was down or unreachable
// during Node.checkClone.
type cloneGuard struct {
	id, dir   string
	instance  string // Random per process.
	started   time.Time
	here      clone.Place
	origin    *clone.Origin // Nil if the node has never moved.
	justMoved bool          // Whether the node has not caught up at this place before this start.

	identity  *clusterIdentity
	network   *network
	raft      *raftHandle
	freshness *flow.Freshness
	life      *lifecycle
	logger    *slog.Logger

	asked chan struct{} // Signals an identity request, which gossip sends when an ID has two addresses.
}

func (g *cloneGuard) handleIdentity(_ context.Context, q clone.Question) (clone.Answer, error) {
	a := clone.Answer{ID: g.id, Instance: g.instance, Empty: g.identity.clusterID() == "", Uptime: time.Since(g.started)}
	isCopyOfAsker := q.ID == g.id && g.origin != nil && q.Inode == g.origin.Inode && q.Inode != g.here.Inode
	switch {
	case q.ID == "":
		select {
		case g.asked <- struct{}{}:
		default:
		}
	case q.ID != g.id:
		a.KnownAt = g.network.address(q.ID)
	case isCopyOfAsker && g.mustYield(time.Now()):
		a.Yields = true
		g.life.fatal(clone.Mark(g.dir, "node "+g.id+" was started again from the original directory"))
	}
	return a, nil
}

func (g *cloneGuard) run(ctx context.Context) {
	saved, _ := clone.Load(g.dir)
	for asked := false; ctx.Err() == nil; {
		joined, interval := g.hasJoined(), unsettledInterval
		if (asked || !joined) && g.yieldToOriginal(ctx) {
			return
		}
		if joined {
			saved, interval = g.save(saved), settledInterval
		}
		select {
		case <-ctx.Done():
		case <-g.asked:
			asked = true
		case <-time.After(interval):
			asked = false
		}
	}
}

func (g *cloneGuard) hasJoined() bool {
	_, caughtUp := g.freshness.Age()
	return caughtUp || !g.justMoved
}

// save writes the record if it differs from saved, and returns the content of the file.
func (g *cloneGuard) save(saved clone.Record) clone.Record {
	r := clone.Record{Place: g.here, Origin: g.origin}
	r.Address = g.network.advertised.Current()
	if reflect.DeepEqual(r, saved) {
		return saved
	}
	if err := r.Save(g.dir); err != nil {
		g.logger.Warn("Failed to record the address of this node; will retry", "err", err)
		return saved
	}
	return r
}

// yieldToOriginal stops the node if its original has appeared, and reports whether it did.
func (g *cloneGuard) yieldToOriginal(ctx context.Context) bool {
	if g.origin == nil || g.origin.Address == g.network.advertised.Current() {
		return false
	}
	address := g.origin.Address
	a := identifyAll(ctx, g.network.calls, clone.Question{ID: g.id}, []string{address})[address]
	if !a.Holds(g.id) || a.Instance == g.instance || !g.mustYield(time.Now().Add(-a.Uptime)) {
		return false
	}
	g.life.fatal(clone.Mark(g.dir, originalAt(g.id, address)))
	return true
}

func (g *cloneGuard) mustYield(otherStarted time.Time) bool {
	members := map[string]string{}
	for _, id := range g.raft.otherMembers() {
		members[id] = g.network.address(id)
	}
	return clone.Encounter{Origin: *g.origin, Joined: g.hasJoined(), CurrentMembers: members, OtherStarted: otherStarted}.MustYield()
}
