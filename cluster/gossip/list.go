// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// moveLeaveTimeout limits the wait for the broadcast that releases this node's previous address.
const moveLeaveTimeout = 2 * time.Second

// list is a memberlist instance. An instance cannot change its address, so a node that moves
// replaces it. To the peers, that looks like a restart at a new address.
type list struct {
	*memberlist.Memberlist
	addr    *net.TCPAddr
	news    chan struct{} // See announce.
	stopped chan struct{} // Closed by shutdown.
}

// shutdown stops the instance. It must be called once.
func (l *list) shutdown() error {
	close(l.stopped)
	return l.Shutdown()
}

// sharedTransport is a transport that outlives its memberlist instance.
type sharedTransport struct{ *transport.MemberlistTransport }

func (sharedTransport) Shutdown() error { return nil }

// startList starts an instance at the advertised address and makes it the current one.
func (g *Gossip) startList() error {
	l := &list{addr: g.config.Advertise.ipPort(), news: make(chan struct{}, 1), stopped: make(chan struct{})}
	conf := memberlist.DefaultLANConfig()
	conf.Name, conf.AdvertiseAddr, conf.AdvertisePort = g.config.ID, l.addr.IP.String(), l.addr.Port
	conf.TCPTimeout = g.config.Door.MaxDialTime()
	// Probes only have to drop dead nodes eventually. The address of a node that starts or moves does
	// not wait for these intervals, because the join loop synchronizes at once.
	conf.ProbeInterval = g.config.Door.ElectionTimeout()
	conf.ProbeTimeout = conf.ProbeInterval / 2
	conf.GossipInterval = 0             // See sendBroadcasts.
	conf.PushPullInterval = time.Minute // Each exchange takes a TLS handshake.
	// Packets already travel over TCP, so the fallback would only add a TLS handshake for a peer that
	// may be busy, and a warning about UDP.
	conf.DisableTcpPings = true
	conf.EnableCompression = false // The messages are too small to gain from it.
	// Let a dead node reclaim its name at a new address as soon as its failure is detected. The
	// default, never, would lock out a rescheduled container.
	conf.DeadNodeReclaimTime = time.Second
	d := (*delegate)(g)
	conf.Delegate, conf.Events, conf.Alive, conf.Conflict = d, events{d, l}, d, d
	conf.Logger = logging.Memberlist(g.config.Logger)
	conf.Transport = sharedTransport{g.transport}

	g.mu.Lock()
	g.reporting = l
	// The new instance reports the other members again once it has joined them.
	g.alive = map[string]bool{g.config.ID: true}
	g.mu.Unlock()
	var err error
	if l.Memberlist, err = memberlist.Create(conf); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	g.list.Store(l)
	g.wg.Go(func() { g.sendBroadcasts(l) })
	return nil
}

// followAddress chooses the advertised address again, and moves gossip there if it has changed.
func (g *Gossip) followAddress(o others) {
	a := g.config.Advertise
	alone := len(o.peers)+len(o.members) == 0
	if alone && !a.needsUpdate() && time.Since(g.addressChosen) < joinInterval {
		return // Listing the interfaces every second would be most of an idle single node's work.
	}
	a.update(o)
	g.addressChosen = time.Now()
	if err := a.Err(); err != nil {
		g.metrics.joinFailures.Inc()
		if g.limit.Allow("address") {
			g.config.Logger.Warn("This node has no usable address; will retry", "err", err)
		}
	}
	old, next := g.list.Load(), a.ipPort()
	if next.IP.Equal(old.addr.IP) {
		return
	}
	select {
	case g.replacing <- struct{}{}:
		defer func() { <-g.replacing }()
	case <-g.ctx.Done():
		return
	}
	g.config.Logger.Info("Advertising a new address", "old", old.addr, "new", next)
	if a.machine.hasIP(old.addr.IP) {
		// Peers keep an address for as long as it responds. If they miss this, it still works.
		_ = old.Leave(moveLeaveTimeout)
	}
	if err := g.startList(); err != nil {
		g.metrics.joinFailures.Inc()
		g.config.Logger.Error("Cannot gossip at the new address; will retry", "err", err)
		return
	}
	_ = old.shutdown() // Never fails.
}
