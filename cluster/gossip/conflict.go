// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// movedTimeout is how long a member's new address is trusted without confirmation by memberlist.
const movedTimeout = time.Minute

// move is a change of address that memberlist has not confirmed.
type move struct {
	since time.Time
	from  string // The IP address and port that memberlist still has.
}

// NotifyConflict implements memberlist.ConflictDelegate. It is called, repeatedly, when a known ID
// appears at a different address. memberlist keeps the old address until it declares that node
// dead, which takes several seconds.
func (d *delegate) NotifyConflict(_, other *memberlist.Node) {
	m, err := decode(other)
	if err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if m.ID == d.config.ID {
		d.displaced = time.Now()
	}
	d.checkAddressLocked(m)
}

// checkReturn notices a member that is back at the address from which it has just moved. memberlist
// reports no event for that, because it has never dropped that address.
func (d *delegate) checkReturn(m Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.moved[m.ID].from == m.ipPort {
		d.checkAddressLocked(m)
	}
}

// checkAddressLocked runs resolveConflict in the background.
func (d *delegate) checkAddressLocked(m Member) {
	if d.checking[m.ID] {
		return
	}
	select {
	case <-d.ctx.Done():
	default:
		d.checking[m.ID] = true
		before := d.known[m.ID].Address
		d.wg.Go(func() { (*Gossip)(d).resolveConflict(m, before) })
	}
}

// resolveConflict queries both addresses of a conflicting ID.
//
// If only the new address responds, the node has moved, and the new address is used immediately.
// Otherwise Raft would keep dialing the old one until memberlist declares it dead. If both respond,
// either one node has two addresses, or two live nodes share an ID. Raft cannot tolerate the
// latter, because the two nodes would share one vote.
func (g *Gossip) resolveConflict(m Member, before string) {
	var old protocol.CloneAnswer
	var wg sync.WaitGroup
	wg.Go(func() { old = g.identify(before) })
	now := g.identify(m.Address)
	wg.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.checking, m.ID)
	switch {
	case now.ID != m.ID:
	case old.ID != m.ID:
		if g.known[m.ID].Address != m.Address {
			g.config.Logger.Info("Node rejoined with a new address", "id", m.ID, "old", before, "new", m.Address)
		}
		from := cmp.Or(g.moved[m.ID].from, g.known[m.ID].ipPort)
		if from == m.ipPort {
			delete(g.moved, m.ID)
		} else {
			g.moved[m.ID] = move{time.Now(), from}
		}
		(*delegate)(g).setLocked(m)
	case old.Instance != now.Instance:
		g.metrics.idConflicts.Inc()
		g.config.Obstacle("id", fmt.Sprintf("two live nodes have the ID %s, at %s and at %s: give each node its own ID and data directory",
			m.ID, before, m.Address))
		if g.limit.Allow("conflict " + m.ID) {
			g.config.Logger.Error("Two live nodes have the same ID; stop one of them and give it its own ID and data directory",
				"id", m.ID, "address", before, "refused", m.Address)
		}
	}
}

// identify returns the identity of the node at address, or the zero value if it does not respond.
func (g *Gossip) identify(address string) protocol.CloneAnswer {
	if address == "" {
		return protocol.CloneAnswer{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.config.Door.MaxDialTime())
	defer cancel()
	w, err := protocol.IdentityCall.DoAt(ctx, g.config.Calls, address, protocol.CloneQuestion{})
	if err != nil {
		return protocol.CloneAnswer{}
	}
	return w
}

// expireMoved forgets moved members that memberlist has not confirmed within movedTimeout.
func (g *Gossip) expireMoved() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, m := range g.moved {
		if time.Since(m.since) > movedTimeout {
			delete(g.moved, id)
			delete(g.alive, id)
		}
	}
}
