// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"log/slog"
	"reflect"
	"time"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// The intervals of cloneGuard before and after the node has caught up at its place.
const (
	unsettledInterval = time.Second
	settledInterval   = time.Minute
)

// cloneGuard records where this node runs, and stops the node if it must yield to another copy that
// was down or unreachable during preflight.CheckClone.
type cloneGuard struct {
	id, dir  string
	instance string // Random per process.
	started  time.Time
	Placement

	identity  *raftnode.Identity
	network   *raftnode.Network
	raft      *raftnode.Raft
	freshness *flow.Freshness
	life      *raftnode.Lifecycle
	logger    *slog.Logger

	asked chan struct{} // Signals an identity request, which gossip sends when an ID has two addresses.
}

func (g *cloneGuard) handleIdentity(_ context.Context, q protocol.CloneQuestion) (protocol.CloneAnswer, error) {
	a := protocol.CloneAnswer{ID: g.id, Instance: g.instance, Empty: g.identity.ClusterID() == "", Uptime: time.Since(g.started)}
	a.Candidate = g.candidate()
	switch {
	case q.ID == "":
		select {
		case g.asked <- struct{}{}:
		default:
		}
	case q.ID != g.id:
		r, _ := g.network.Peers().Get(q.ID)
		a.KnownAt, a.KnownIndex = g.network.Address(q.ID), min(r.AppliedIndex, r.LastIndex)
	case q.Candidate != nil && a.Candidate != nil && yieldsTo(*a.Candidate, q.Candidate):
		a.Yields = true
		g.life.Fatal(markClone(g.dir, "node "+g.id+" was started from another copy, which is no older"))
	}
	return a, nil
}

func (g *cloneGuard) run(ctx context.Context) {
	saved, _ := loadOrigin(g.dir)
	for asked := false; ctx.Err() == nil; {
		_, caughtUp := g.freshness.Age()
		justMoved := !caughtUp && g.atStart != nil && g.atStart.Moved
		if asked || justMoved {
			yielded := g.yieldToOtherCopy(ctx)
			if yielded {
				return
			}
		}
		interval := unsettledInterval
		if caughtUp {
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

// candidate returns nil if this node has caught up, or cannot be a copy.
func (g *cloneGuard) candidate() *protocol.CloneCandidate {
	_, caughtUp := g.freshness.Age()
	if caughtUp || g.atStart == nil {
		return nil
	}
	return &protocol.CloneCandidate{Index: g.raft.Get().LastIndex(), Moved: g.atStart.Moved}
}

// save writes the record if it differs from saved, and returns the content of the file.
func (g *cloneGuard) save(saved CloneRecord) CloneRecord {
	r := CloneRecord{Place: g.here, Origin: g.origin}
	r.Address = g.network.Advertised().Current()
	if reflect.DeepEqual(r, saved) {
		return saved
	}
	if err := r.Save(g.dir); err != nil {
		g.logger.Warn("Failed to record the address of this node; will retry", "err", err)
		return saved
	}
	return r
}

// yieldToOtherCopy stops the node if another copy has the better claim, and reports whether it did.
func (g *cloneGuard) yieldToOtherCopy(ctx context.Context) bool {
	var addresses []string
	if g.origin != nil {
		addresses = append(addresses, g.origin.Address)
	}
	if g.candidate() != nil {
		for _, id := range g.raft.OtherMembers() {
			addresses = append(addresses, g.network.Address(id))
		}
	}
	for address, a := range identifyCopies(ctx, g.network.Calls(), protocol.CloneQuestion{ID: g.id}, addresses, identifyTimeout) {
		if holds(a, g.id) && a.Instance != g.instance && g.mustYield(a) {
			g.life.Fatal(markClone(g.dir, otherCopyAt(g.id, address)))
			return true
		}
	}
	return false
}

// mustYield decides between this node and another live copy. A node that has caught up yields only to
// an original that never stopped, because one that did may be a retired machine.
func (g *cloneGuard) mustYield(other protocol.CloneAnswer) bool {
	self := g.candidate()
	if self != nil {
		return yieldsTo(*self, other.Candidate)
	}
	otherStarted := time.Now().Add(-other.Uptime)
	return g.origin != nil && other.Candidate == nil && otherStarted.Before(g.origin.Left)
}
