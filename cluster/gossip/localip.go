// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"context"
	"net"
	"slices"
)

// machine is the network configuration of the local machine.
type machine struct {
	interfaceIPs func() []net.IP
	sourceIP     func(to net.IP) net.IP
	hasIP        func(net.IP) bool
	lookupIP     func(ctx context.Context, network, host string) ([]net.IP, error)
}

func localMachine() machine {
	return machine{InterfaceIPs, sourceIP, hasIP, net.DefaultResolver.LookupIP}
}

// evidence is the reason to believe that the peers can reach a local address. Higher is better.
type evidence int

const (
	// guessed is any address of the machine, which may be that of a container bridge.
	guessed evidence = iota
	// defaultRoute is the source address of the default route.
	defaultRoute
	// routeToMember and routeToPeer are the source addresses of the routes to other nodes. They pick
	// the right network on a multihomed host. A member's last known address may be outdated.
	routeToMember
	routeToPeer
	// listedAsPeer is an address in the peer list, which often includes this node.
	listedAsPeer
)

// others describes where the other nodes are.
type others struct {
	peers      []net.IP // Configured or discovered. They may include this node.
	members    []net.IP // Known from gossip.
	unresolved bool     // Whether a configured peer is missing from peers.
}

// remote returns the addresses that belong to other machines than the one with the addresses own.
func remote(ips, own []net.IP) []net.IP {
	return slices.DeleteFunc(slices.Clone(ips), func(ip net.IP) bool { return ip.IsLoopback() || containsIP(own, ip) })
}

// candidates returns the addresses among own with the best evidence, in order of preference. The
// last resort is 127.0.0.1, which is enough for a single-node cluster.
func (m machine) candidates(own []net.IP, o others) ([]net.IP, evidence) {
	own = slices.DeleteFunc(slices.Clone(own), func(ip net.IP) bool { return !usable(ip) })
	if ips := slices.DeleteFunc(slices.Clone(o.peers), func(ip net.IP) bool { return !containsIP(own, ip) }); len(ips) > 0 {
		return ips, listedAsPeer
	}
	if ips := m.sources(o.peers); len(ips) > 0 {
		return ips, routeToPeer
	}
	// A member that had to guess may advertise a bridge address that this machine has too.
	if ips := m.sources(remote(o.members, own)); len(ips) > 0 {
		return ips, routeToMember
	}
	// These are documentation addresses (RFC 5737, RFC 3849), so they match only the default route.
	if ips := m.sources([]net.IP{net.IPv4(192, 0, 2, 1), net.ParseIP("2001:db8::1")}); len(ips) > 0 {
		return ips, defaultRoute
	}
	private := slices.DeleteFunc(slices.Clone(own), func(ip net.IP) bool { return ip.To4() == nil || !ip.IsPrivate() })
	if ips := append(private, byFamily(own)...); len(ips) > 0 {
		return ips, guessed
	}
	return []net.IP{net.IPv4(127, 0, 0, 1)}, guessed
}

// sources returns the usable source addresses of the routes to the destinations.
func (m machine) sources(destinations []net.IP) (ips []net.IP) {
	for _, to := range destinations {
		if src := m.sourceIP(to); usable(src) {
			ips = append(ips, src)
		}
	}
	return ips
}

// byFamily sorts ips in place with IPv4 addresses first.
func byFamily(ips []net.IP) []net.IP {
	slices.SortStableFunc(ips, func(a, b net.IP) int { return len(b.To4()) - len(a.To4()) })
	return ips
}

func usable(ip net.IP) bool { return ip.IsGlobalUnicast() } // Also false for nil.

func containsIP(ips []net.IP, ip net.IP) bool { return slices.ContainsFunc(ips, ip.Equal) }

// sourceIP returns the source address of the route to ip, or nil if there is no route. It sends no
// packets.
func sourceIP(ip net.IP) net.IP {
	c, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: ip, Port: defaultPort})
	if err != nil {
		return nil
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).IP
}

// InterfaceIPs returns the addresses of all interfaces that are up.
func InterfaceIPs() (ips []net.IP) {
	interfaces, _ := net.Interfaces() // On error, the caller falls back to loopback.
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok {
				ips = append(ips, n.IP)
			}
		}
	}
	return ips
}

// hasIP reports whether ip is assigned to this machine. It is much cheaper than InterfaceIPs.
func hasIP(ip net.IP) bool {
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip})
	if err != nil {
		return false
	}
	_ = c.Close()
	return true
}
