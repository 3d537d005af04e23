// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"context"
	"net"
	"slices"
)

// OnlyPeerIsSelf reports whether every configured or discovered peer is this node. It is false if a
// name does not resolve or discovery fails. byLookup is set if the result depends on discovery or
// on a name that could also list other nodes, such as that of a headless service.
func (g *Gossip) OnlyPeerIsSelf(ctx context.Context) (self, byLookup bool) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := g.config.Find(ctx)
	peers := slices.Concat(g.config.Peers, found)
	if err != nil || len(peers) == 0 {
		return false, false
	}
	byLookup = len(found) > 0
	for _, peer := range peers {
		host, port, err := splitAddress(peer, defaultPort)
		if err != nil {
			return false, false
		}
		ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
		if err != nil {
			return false, false
		}
		isSelf := func(ip net.IP) bool { return g.isSelf(ip, port) }
		// "localhost" resolves to both address families, even if the node listens on only one.
		remote := slices.DeleteFunc(slices.Clone(ips), net.IP.IsLoopback)
		if !slices.ContainsFunc(ips, isSelf) || slices.ContainsFunc(remote, func(ip net.IP) bool { return !isSelf(ip) }) {
			return false, false
		}
		byLookup = byLookup || net.ParseIP(host) == nil && host != "localhost"
	}
	return true, byLookup
}

// isSelf reports whether this node advertises or listens on the given address.
func (g *Gossip) isSelf(ip net.IP, port int) bool {
	if own := g.config.Advertise.ipPort(); own.Port == port && own.IP.Equal(ip) {
		return true
	}
	listen := g.config.Door.Addr().(*net.TCPAddr)
	if listen.Port != port {
		return false
	}
	return listen.IP.Equal(ip) || listen.IP.IsUnspecified() && (ip.IsLoopback() || containsIP(InterfaceIPs(), ip))
}
