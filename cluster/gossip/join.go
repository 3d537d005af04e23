// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	joinIntervalAlone = time.Second      // Join interval while no other node is known.
	joinInterval      = 10 * time.Second // Join interval otherwise.
	displacedTime     = 15 * time.Second
	refreshInterval   = time.Second
	forgetInterval    = 10 * time.Minute
	resolveTimeout    = 3 * time.Second
	defaultPort       = 9190 // Used for peers without a port.
	maxJoinPerRound   = 64   // Limits the work for a name that resolves to very many addresses.
)

// joinLoop periodically joins the configured peers and any missing members until gossip stops.
// memberlist forgets a failed member after 30 seconds and never contacts it again
// (hashicorp/memberlist#222), so the two sides of a healed partition would otherwise stay apart.
func (g *Gossip) joinLoop() {
	for wait, joined := time.Duration(0), (time.Time{}); timeutil.Sleep(g.ctx, wait); wait = timeutil.Until(joinIntervalAlone) {
		g.clearJoinFailures()
		resync := g.memberRestarted() || g.isDisplaced()
		urgent := resync || len(g.Members()) < 2 || g.config.Advertise.needsUpdate()
		if urgent || time.Since(joined) >= joinInterval {
			g.joinRound(resync)
			joined = time.Now()
		}
	}
}

// memberRestarted reports whether a member has a new process since the last call. memberlist does not
// notice a quick restart, after which the member may have lost its peers' addresses or changed its own.
func (g *Gossip) memberRestarted() (restarted bool) {
	if g.config.Run == nil {
		return false
	}
	runs := make(map[string]string)
	for _, id := range g.config.Members() {
		before := g.runs[id]
		runs[id] = cmp.Or(g.config.Run(id), before)
		restarted = restarted || runs[id] != before
	}
	g.runs = runs
	return restarted
}

// joinRound checks this node's address, so that it spreads no outdated one, and then joins. With
// resync, it also exchanges state with the live members.
func (g *Gossip) joinRound(resync bool) {
	peers, unresolved := g.resolveAll(slices.Concat(g.config.Peers, g.discover()))
	missing, _ := g.resolveAll(g.missingMembers())
	var live []string
	for _, m := range g.Members() {
		if m.ID != g.config.ID {
			live = append(live, m.ipPort)
		}
	}
	g.followAddress(others{peers: ipsOf(peers), members: ipsOf(slices.Concat(live, missing)), unresolved: unresolved})
	var joins sync.WaitGroup // Concurrent, so that a slow peer does not hold up the others.
	for _, addr := range g.joinTargets(slices.Concat(peers, missing, live), resync) {
		joins.Go(func() {
			_, err := g.list.Load().Join([]string{addr})
			g.recordJoin(addr, err)
		})
	}
	joins.Wait()
}

// ipsOf returns the hosts of resolved addresses, IPv4 first.
func ipsOf(addresses []string) (ips []net.IP) {
	for _, a := range addresses {
		if host, _, err := net.SplitHostPort(a); err == nil && net.ParseIP(host) != nil {
			ips = append(ips, net.ParseIP(host))
		}
	}
	return byFamily(ips)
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
		g.config.Logger.Warn(health.PeerUnreachableMessage, "peer", peer, "err", why)
	}
}

// clearJoinFailures withdraws the failed attempts to reach nodes that are now members. If such a node
// has made the contact, there is no further attempt whose success would do so.
func (g *Gossip) clearJoinFailures() {
	for _, m := range g.Members() {
		g.recordJoin(m.ipPort, nil)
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
	defer func() { g.persistSeen(written) }() // The node may stop right after it has met its peers.
	forgottenAt := time.Now()
	for timeutil.Sleep(g.ctx, timeutil.Until(refreshInterval)) {
		if time.Since(forgottenAt) >= forgetInterval {
			g.forgetRemoved()
			forgottenAt = time.Now()
		}
		written = g.persistSeen(written)
		g.expireMoved()
		sent, _ := g.Member(g.config.ID)
		meta := g.config.Meta()
		if sent.Meta == meta || bytes.Equal(sent.encode(memberlist.MetaMaxSize), meta.encode(memberlist.MetaMaxSize)) {
			continue
		}
		if err := g.list.Load().UpdateNode(joinIntervalAlone); err != nil {
			g.config.Logger.Debug("Gossip metadata update was not acknowledged", "err", err)
		}
	}
}

// forgetRemoved forgets the nodes that are neither alive nor in the Raft configuration.
func (g *Gossip) forgetRemoved() {
	members := g.config.Members()
	if len(members) == 0 {
		return // This node has not joined yet.
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.known, func(id string, _ Member) bool { return !g.alive[id] && !slices.Contains(members, id) })
}

// missingMembers returns the last known addresses of the members of the Raft configuration that are
// not alive.
func (g *Gossip) missingMembers() (addresses []string) {
	for _, id := range g.config.Members() {
		if m, alive := g.Member(id); !alive && m.Address != "" {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}

// joinTargets returns the addresses to join among the given ones. Live members are excluded, unless
// resync is set.
func (g *Gossip) joinTargets(addresses []string, resync bool) []string {
	want := make(map[string]bool)
	for _, a := range addresses {
		want[a] = true
	}
	for _, m := range g.Members() {
		if resync {
			want[m.ipPort] = true
		} else {
			delete(want, m.ipPort)
		}
	}
	delete(want, g.list.Load().addr.String())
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

// resolveAll returns the addresses of the peers, and whether some peer has none.
func (g *Gossip) resolveAll(peers []string) (addresses []string, unresolved bool) {
	for _, peer := range peers {
		found := g.resolve(peer)
		addresses, unresolved = append(addresses, found...), unresolved || len(found) == 0
	}
	return addresses, unresolved
}

// resolve returns all addresses of a peer, such as all pods behind a headless service.
func (g *Gossip) resolve(peer string) (addresses []string) {
	host, port, err := splitAddress(peer, defaultPort)
	if _, notIP := netip.ParseAddr(host); err == nil && notIP == nil {
		return []string{net.JoinHostPort(host, strconv.Itoa(port))}
	}
	var ips []net.IP
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
		defer cancel()
		ips, err = g.config.Advertise.machine.lookupIP(ctx, "ip", host)
	}
	g.recordJoin(peer, err)
	for _, ip := range ips {
		addresses = append(addresses, net.JoinHostPort(ip.String(), strconv.Itoa(port)))
	}
	return addresses
}
