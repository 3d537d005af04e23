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

	"github.com/deucaliondb/deucalion/cluster/peers"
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

// Advertised is the address that this node advertises to its peers. Unless it is configured as an IP
// address, it follows the machine's network while gossip runs. Safe for concurrent use.
type Advertised struct {
	// Address is the result of Current at startup.
	Address string

	machine machine
	peers   []string
	port    int
	name    string // The configured host, if it is a DNS name.
	fixed   bool   // Whether ip is configured.

	mu       sync.Mutex // Protects the fields below.
	ip       net.IP     // Nil until name is first looked up.
	local    bool       // Whether ip was chosen among the machine's addresses.
	evidence evidence   // For ip, if it is local.
	err      error
}

// Advertise determines the address to advertise. It uses given if that is set, with the listen port
// as the default port. Otherwise it uses the listen address, replacing a wildcard with a local IP
// address that the peers can reach. It is no error if there is none yet; see Err.
func Advertise(given string, listen *net.TCPAddr, peers []string) (*Advertised, error) {
	return advertise(localMachine(), given, listen, peers)
}

func advertise(m machine, given string, listen *net.TCPAddr, peers []string) (*Advertised, error) {
	a := &Advertised{machine: m, peers: peers, port: listen.Port}
	if !listen.IP.IsUnspecified() {
		a.ip = listen.IP
	}
	if given != "" {
		host, port, err := splitAddress(given, listen.Port)
		if err != nil {
			return nil, fmt.Errorf("--cluster.advertise-address: %w", err)
		}
		if a.ip, a.port = net.ParseIP(host), port; host == "" || a.ip.IsUnspecified() {
			return nil, fmt.Errorf("--cluster.advertise-address=%s: the other nodes cannot dial a wildcard", given)
		}
		if a.ip == nil {
			a.name = host
		}
	}
	a.fixed = a.ip != nil
	if a.name == "" && (!a.fixed || a.ip.IsLoopback()) {
		a.update(a.resolvePeers())
	}
	a.Address = a.Current()
	if a.fixed {
		return a, a.Err() // Waiting would not help.
	}
	return a, nil
}

// Current returns the address of the cluster port as host:port. The host may be a DNS name.
func (a *Advertised) Current() string {
	if a.name != "" {
		return net.JoinHostPort(a.name, strconv.Itoa(a.port))
	}
	return a.ipPort().String()
}

// ipPort is like Current with the host resolved, because memberlist does not accept names.
func (a *Advertised) ipPort() *net.TCPAddr {
	a.mu.Lock()
	defer a.mu.Unlock()
	return &net.TCPAddr{IP: a.ip, Port: a.port}
}

// Err returns why the other nodes cannot be expected to reach the current address, or nil.
func (a *Advertised) Err() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// Reachable returns address, which is another listen address of this node, with a wildcard host
// replaced by the advertised host.
func (a *Advertised) Reachable(address string) string {
	host, port, err := net.SplitHostPort(address)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return address
	}
	return net.JoinHostPort(cmp.Or(a.name, a.ipPort().IP.String()), port)
}

// needsUpdate reports whether the address is unusable or has been removed from the machine.
func (a *Advertised) needsUpdate() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err != nil || a.local && !a.machine.hasIP(a.ip)
}

// update chooses the address again.
func (a *Advertised) update(o others) {
	var named []net.IP
	var lookupErr error
	if a.name != "" {
		ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
		defer cancel()
		named, lookupErr = a.machine.lookupIP(ctx, "ip", a.name)
		// /etc/hosts may map the machine's own name to 127.0.1.1.
		named = slices.DeleteFunc(byFamily(named), net.IP.IsLoopback)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.fixed:
		a.err = a.checkLoopbackLocked(o)
	case lookupErr != nil:
		if a.ip == nil {
			_ = a.chooseLocalLocked(o) // memberlist needs some address to start.
		}
		a.err = fmt.Errorf("waiting for --cluster.advertise-address=%s to resolve: %w", a.Current(), lookupErr)
	case len(named) > 0:
		if !containsIP(named, a.ip) {
			a.ip = named[0]
		}
		a.local, a.err = false, nil
	default:
		a.err = a.chooseLocalLocked(o)
	}
}

// chooseLocalLocked chooses among the machine's addresses. It leaves an address that is still
// assigned only for one with at least the same evidence, so a DNS outage changes nothing. It does
// not leave any address for one that leads to no other node.
func (a *Advertised) chooseLocalLocked(o others) (err error) {
	own := a.machine.interfaceIPs()
	ips, why := a.machine.candidates(own, o)
	elsewhere := remote(slices.Concat(o.peers, o.members), own)
	switch {
	case len(elsewhere) > 0 && why < routeToMember:
		err = fmt.Errorf("waiting for a network address, because there is no route to node address %s", elsewhere[0])
	case o.unresolved && why == guessed:
		err = errors.New("waiting for a network address, because there is no default route and --cluster.peer does not resolve")
	}
	assigned := a.local && containsIP(own, a.ip)
	// Nodes that share one machine reach each other at any of its addresses.
	oneMachine := len(o.peers) > 0 && len(elsewhere) == 0 && !o.unresolved && why < routeToMember
	switch {
	case a.ip != nil && err != nil:
	case assigned && (why < a.evidence || oneMachine):
	case assigned && containsIP(ips, a.ip):
		a.evidence = why
	default:
		a.ip, a.local, a.evidence = ips[0], true, why
	}
	if err != nil {
		return fmt.Errorf("%w; check the network, or set --cluster.advertise-address=ADDRESS:%d", err, a.port)
	}
	return nil
}

// checkLoopbackLocked rejects a loopback address if any peer is on another machine, because the
// cluster would never form or would run without this node.
func (a *Advertised) checkLoopbackLocked(o others) error {
	if !a.ip.IsLoopback() || len(remote(o.peers, nil)) == 0 {
		return nil
	}
	if elsewhere := remote(o.peers, a.machine.interfaceIPs()); len(elsewhere) > 0 {
		return fmt.Errorf("the other nodes cannot reach this one: it would advertise the loopback address %s, but peer %s is on another machine; "+
			"set a reachable address with --cluster.advertise-address=ADDRESS:%d", a.ip, elsewhere[0], a.port)
	}
	return nil
}

// resolvePeers resolves the configured peers, IPv4 first. The join loop reports lookup failures.
func (a *Advertised) resolvePeers() others {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	found, _ := peers.AskAll(a.peers, func(peer string) ([]net.IP, error) {
		host, _, err := splitAddress(peer, defaultPort)
		if err != nil {
			return nil, err
		}
		return a.machine.lookupIP(ctx, "ip", host)
	})
	return others{
		peers:      byFamily(slices.Concat(found...)),
		unresolved: slices.ContainsFunc(found, func(ips []net.IP) bool { return len(ips) == 0 }),
	}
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
