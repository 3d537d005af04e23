// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
)

// splitAddress splits host:port and uses def if the port is missing. An IPv6 address must be in
// brackets, because its last group could be mistaken for a port.
func splitAddress(addr string, def int) (string, int, error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		host, p, err = net.SplitHostPort(addr + ":0")
	}
	if err != nil {
		return "", 0, fmt.Errorf("address %q: want host:port, and an IPv6 address in brackets, as in [fd00::1]:%d", addr, def)
	}
	port, err := strconv.ParseUint(cmp.Or(p, "0"), 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("address %q: invalid port %q", addr, p)
	}
	return host, cmp.Or(int(port), def), nil
}

// Advertised is the address that this node advertises to its peers.
type Advertised struct {
	Address string // The cluster port as host:port. The host may be a DNS name.
	peers   []string
}

// Advertise determines the address to advertise. It uses given if that is set, with the listen port
// as the default port. Otherwise it uses the listen address, replacing a wildcard with a local IP
// address that the peers can reach.
func Advertise(given string, listen *net.TCPAddr, peers []string) (*Advertised, error) {
	a := &Advertised{peers: peers}
	ip, port := listen.IP, listen.Port
	if given != "" {
		host, p, err := splitAddress(given, port)
		if err != nil {
			return nil, fmt.Errorf("--cluster.advertise-address: %w", err)
		}
		if ip = net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			return nil, fmt.Errorf("--cluster.advertise-address=%s: the other nodes cannot dial a wildcard", given)
		}
		if ip == nil {
			a.Address = net.JoinHostPort(host, strconv.Itoa(p))
			return a, nil
		}
		port = p
	}
	if ip.IsUnspecified() {
		ip = localIP(a.peerIPs())
	}
	a.Address = net.JoinHostPort(ip.String(), strconv.Itoa(port))
	return a, a.checkLoopback(ip, port)
}

// resolveIP returns the advertised address with the host resolved to an IP address, because
// memberlist does not accept names.
func (a *Advertised) resolveIP() (string, int, error) {
	host, port, err := splitAddress(a.Address, defaultPort)
	if err != nil {
		return "", 0, err
	}
	ips, err := net.LookupIP(host)
	if err != nil {
		return "", 0, fmt.Errorf("--cluster.advertise-address=%s: %w", a.Address, err)
	}
	ip := byFamily(ips)[0]
	if ip.IsLoopback() && net.ParseIP(host) == nil {
		// This is the machine's own name, which /etc/hosts may map to 127.0.1.1.
		ip = localIP(a.peerIPs())
	}
	return ip.String(), port, a.checkLoopback(ip, port)
}

// Reachable returns address, which is another listen address of this node, with a wildcard host
// replaced by the advertised host.
func (a *Advertised) Reachable(address string) string {
	host, port, err := net.SplitHostPort(address)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return address
	}
	own, _, err := net.SplitHostPort(a.Address)
	if err != nil {
		return address
	}
	return net.JoinHostPort(own, port)
}

// checkLoopback rejects a loopback address if any peer is on another machine, because the cluster
// would never form or would run without this node.
func (a *Advertised) checkLoopback(ip net.IP, port int) error {
	if !ip.IsLoopback() {
		return nil
	}
	own := interfaceIPs()
	for _, p := range a.peerIPs() {
		if p.IsLoopback() || containsIP(own, p) {
			continue
		}
		return fmt.Errorf("the other nodes cannot reach this one: it would advertise the loopback address %s, but peer %s is on another machine; "+
			"set a reachable address with --cluster.advertise-address=ADDRESS:%d", ip, p, port)
	}
	return nil
}

// peerIPs resolves the peers and returns their addresses, IPv4 first. It skips names that do not
// resolve.
func (a *Advertised) peerIPs() []net.IP {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	found := make([][]net.IP, len(a.peers))
	var wg sync.WaitGroup
	for i, p := range a.peers {
		wg.Go(func() {
			if host, _, err := splitAddress(p, defaultPort); err == nil {
				// The join loop reports lookup failures.
				found[i], _ = net.DefaultResolver.LookupIP(ctx, "ip", host)
			}
		})
	}
	wg.Wait()
	return byFamily(slices.Concat(found...))
}

// byFamily sorts ips in place with IPv4 addresses first.
func byFamily(ips []net.IP) []net.IP {
	slices.SortStableFunc(ips, func(a, b net.IP) int { return len(b.To4()) - len(a.To4()) })
	return ips
}

// localIP returns the local address that peers are most likely to reach. In order of preference:
//
//   - an address in the peer list, which often includes this node;
//   - the source address of the route to a peer, which picks the right network on a multihomed
//     host;
//   - the source address of the default route, which avoids container bridges;
//   - a private IPv4 address, then any IPv4 address, then any IPv6 address;
//   - 127.0.0.1, which is enough for a single-node cluster.
func localIP(peers []net.IP) net.IP {
	own := slices.DeleteFunc(interfaceIPs(), func(ip net.IP) bool { return !usable(ip) })
	if i := slices.IndexFunc(peers, func(p net.IP) bool { return containsIP(own, p) }); i >= 0 {
		return peers[i]
	}
	// The last two are documentation addresses (RFC 5737, RFC 3849), so they match only the default
	// route.
	for _, to := range append(slices.Clone(peers), net.IPv4(192, 0, 2, 1), net.ParseIP("2001:db8::1")) {
		if src := sourceIP(to); usable(src) {
			return src
		}
	}
	if i := slices.IndexFunc(own, func(ip net.IP) bool { return ip.To4() != nil && ip.IsPrivate() }); i >= 0 {
		return own[i]
	}
	return append(byFamily(own), net.IPv4(127, 0, 0, 1))[0]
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

// interfaceIPs returns the addresses of all interfaces that are up.
func interfaceIPs() (ips []net.IP) {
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

// CheckPeers validates the syntax of the peer addresses.
func CheckPeers(peers []string) error {
	for _, p := range peers {
		host, _, err := splitAddress(p, defaultPort)
		if err == nil && host == "" {
			err = errors.New("missing host")
		}
		if err != nil {
			return fmt.Errorf("--cluster.peer=%s: %w", p, err)
		}
	}
	return nil
}

// Host returns the host of an advertised address. All loopback addresses map to "localhost".
func Host(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsLoopback() {
		return "localhost"
	}
	return host
}
