// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	joinIntervalAlone = time.Second      // Join interval while no other node is known.
	joinInterval      = 10 * time.Second // Join interval otherwise.
	displacedTime     = 15 * time.Second
	refreshInterval   = 250 * time.Millisecond
	resolveTimeout    = 3 * time.Second
	defaultPort       = 9190 // Used for peers without a port.
	maxJoinPerRound   = 64   // Limits the work for a name that resolves to very many addresses.
)

// joinLoop periodically joins the configured peers and any missing members until gossip stops.
// memberlist forgets a failed member after 30 seconds and never contacts it again
// (hashicorp/memberlist#222), so the two sides of a healed partition would otherwise stay apart.
func (g *Gossip) joinLoop() {
	for wait := time.Duration(0); g.sleep(wait); {
		for _, addr := range g.joinTargets() {
			_, err := g.list.Join([]string{addr})
			g.recordJoin(addr, err)
		}
		wait = joinInterval
		if len(g.Members()) < 2 || g.isDisplaced() {
			wait = joinIntervalAlone
		}
	}
}

// recordJoin records the outcome of an attempt to reach a peer.
func (g *Gossip) recordJoin(peer string, err error) {
	if err == nil {
		g.config.Obstacle("peer "+peer, "")
		return
	}
	g.metrics.joinFailures.Inc()
	why := err.Error()
	if _, cause, ok := strings.Cut(why, "failed to join "+peer+": "); ok {
		why = strings.TrimSpace(cause)
	}
	g.config.Obstacle("peer "+peer, fmt.Sprintf("peer %s cannot be reached: %s", peer, why))
	if g.limit.Allow("join " + peer) {
		g.config.Logger.Warn("Cannot reach a peer; will retry", "peer", peer, "err", why)
	}
}

// isDisplaced reports whether peers still know this node by its previous address. They accept the
// new address once they declare the old one dead, and rejoining them speeds that up.
func (g *Gossip) isDisplaced() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.displaced) < displacedTime
}

// refreshLoop broadcasts changes to the local metadata and persists the peers' addresses.
func (g *Gossip) refreshLoop() {
	var written map[string]string
	for g.sleep(tick.Until(refreshInterval)) {
		written = g.persistSeen(written)
		g.expireMoved()
		b := g.config.Meta().encode(memberlist.MetaMaxSize)
		g.mu.Lock()
		same := g.sent == string(b)
		g.mu.Unlock()
		if same {
			continue
		}
		if err := g.list.UpdateNode(joinIntervalAlone); err != nil {
			g.config.Logger.Debug("Gossip metadata update was not acknowledged", "err", err)
		}
	}
}

// joinTargets returns the addresses to join: the current addresses of all peers, and the last known
// addresses of the members of the Raft configuration. Live members are excluded, unless this node
// has moved.
func (g *Gossip) joinTargets() []string {
	names, displaced := slices.Concat(g.config.Peers, g.discover()), g.isDisplaced()
	for _, id := range g.config.Members() {
		if _, alive := g.Member(id); !alive {
			if a := g.Address(id); a != "" {
				names = append(names, a)
			}
		}
	}
	want := make(map[string]bool)
	for _, name := range names {
		for _, a := range g.resolve(name) {
			want[a] = true
		}
	}
	for _, m := range g.Members() {
		if displaced {
			want[m.ipPort] = true
		} else {
			delete(want, m.ipPort)
		}
	}
	delete(want, g.ipPort)
	return slices.Sorted(maps.Keys(want))[:min(len(want), maxJoinPerRound)]
}

// discover returns the peers found by Config.Find.
func (g *Gossip) discover() []string {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	found, err := g.config.Find(ctx)
	if err != nil {
		g.metrics.joinFailures.Inc()
		g.config.Obstacle("find", "peer discovery failed: "+err.Error())
		return nil
	}
	g.config.Obstacle("find", "")
	return found
}

// resolve returns all addresses of a peer, such as all pods behind a headless service.
func (g *Gossip) resolve(peer string) []string {
	host, port, err := splitAddress(peer, defaultPort)
	if err == nil && net.ParseIP(host) != nil {
		return []string{net.JoinHostPort(host, strconv.Itoa(port))}
	}
	var ips []string
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
		defer cancel()
		ips, err = net.DefaultResolver.LookupHost(ctx, host)
	}
	g.recordJoin(peer, err)
	for i := range ips {
		ips[i] = net.JoinHostPort(ips[i], strconv.Itoa(port))
	}
	return ips
}
