// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"net"
	"time"
)

const (
	// broadcastRounds is how often memberlist sends a broadcast in a cluster of up to nine nodes. Leave
	// and UpdateNode wait for that, even if there is only one peer.
	broadcastRounds   = 4
	broadcastInterval = 100 * time.Millisecond
)

// announce makes the instance send its broadcasts. It does not block.
func (l *list) announce() {
	select {
	case l.news <- struct{}{}:
	default:
	}
}

// sendBroadcasts pings the members after each call of announce, until l is shut down. memberlist adds
// its queued broadcasts to any packet. Its own gossip would look for them at a fixed interval, and
// wake an idle node each time. Whatever is left in the queue is sent with the probes.
func (g *Gossip) sendBroadcasts(l *list) {
	var due <-chan time.Time
	for rounds := 0; ; {
		select {
		case <-l.stopped:
			return
		case <-l.news:
			rounds = broadcastRounds
			if due != nil {
				continue
			}
		case <-due:
			rounds--
			g.pingMembers(l)
		}
		due = nil
		if rounds > 0 {
			due = time.After(broadcastInterval)
		}
	}
}

// pingMembers does not wait for the responses, because a member may be down. The probes find that out.
func (g *Gossip) pingMembers(l *list) {
	for _, m := range g.Members() {
		addr, err := net.ResolveTCPAddr("tcp", m.ipPort)
		if err == nil && m.ID != g.config.ID {
			go func() { _, _ = l.Ping(m.ID, addr) }()
		}
	}
}
