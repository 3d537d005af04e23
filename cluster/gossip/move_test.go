// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

var wildcard = &net.TCPAddr{IP: net.IPv6unspecified, Port: defaultPort}

// fakeMachine has routes to the networks of its addresses, and no default route.
type fakeMachine struct {
	mu       sync.Mutex
	prefixes []string
	names    map[string]string
}

func (f *fakeMachine) set(names map[string]string, prefixes ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.names, f.prefixes = names, prefixes
}

// addresses returns the local addresses from which to is reachable, or all if to is nil.
func (f *fakeMachine) addresses(to net.IP) (ips []net.IP) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.prefixes {
		if ip, network, _ := net.ParseCIDR(p); to == nil || network.Contains(to) {
			ips = append(ips, ip)
		}
	}
	return ips
}

func (f *fakeMachine) machine() machine {
	return machine{
		interfaceIPs: func() []net.IP { return f.addresses(nil) },
		sourceIP:     func(to net.IP) net.IP { return append(f.addresses(to), nil)[0] },
		hasIP:        func(ip net.IP) bool { return containsIP(f.addresses(nil), ip) },
		lookupIP: func(_ context.Context, _, host string) ([]net.IP, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			if _, err := netip.ParseAddr(host); err != nil {
				host = f.names[host]
			}
			if host == "" {
				return nil, errors.New("no such host")
			}
			return []net.IP{net.ParseIP(host)}, nil
		},
	}
}

const bridge = "172.17.0.1/16"

func TestAddressFollowsEvidence(t *testing.T) {
	f := &fakeMachine{prefixes: []string{bridge, "10.0.0.1/24"}}
	a, err := advertise(f.machine(), "", wildcard, []string{"peer"})
	require.NoError(t, err)
	require.ErrorContains(t, a.Err(), "--cluster.peer does not resolve")
	check := func(want, why string, members ...string) {
		t.Helper()
		o := a.resolvePeers()
		o.members = ipsOf(members)
		a.update(o)
		require.Equal(t, want+":9190", a.Current(), why)
		require.Equal(t, want+":9090", a.Reachable(":9090"), why)
	}
	check("10.0.0.1", "another member's bridge is no evidence", "172.17.0.1:9190", "10.0.0.2:9190")
	require.NoError(t, a.Err())

	names := map[string]string{"peer": "10.1.0.2"}
	f.set(names, bridge, "10.0.0.1/24", "10.1.0.1/24")
	check("10.1.0.1", "the peer's name resolves late", "10.0.0.2:9190")
	f.set(nil, bridge, "10.0.0.1/24", "10.1.0.1/24")
	check("10.1.0.1", "DNS fails", "10.0.0.2:9190")

	f.set(names, bridge)
	require.True(t, a.needsUpdate())
	check("10.1.0.1", "the address is gone, and the bridge leads nowhere")
	require.ErrorContains(t, a.Err(), "no route")
	f.set(names, bridge, "10.1.0.7/24")
	check("10.1.0.7", "the machine has a new address")
	require.False(t, a.needsUpdate())
}

func TestAdvertisedNameResolvesLate(t *testing.T) {
	f := &fakeMachine{prefixes: []string{bridge}}
	a, err := advertise(f.machine(), "self", wildcard, nil)
	require.NoError(t, err)
	a.update(others{})
	require.ErrorContains(t, a.Err(), "waiting for --cluster.advertise-address=self:9190 to resolve")
	for _, ip := range []string{"203.0.113.5", "203.0.113.6"} {
		f.set(map[string]string{"self": ip}, bridge)
		a.update(others{})
		require.NoError(t, a.Err())
		require.Equal(t, ip+":9190", a.ipPort().String())
		require.Equal(t, "self:9190", a.Current())
	}
}

// startMember starts gossip on a wildcard address. stop ends it like a crash.
func startMember(t *testing.T, id string, host *simnet.Host, listen string, f *fakeMachine, peers ...string) (g *Gossip, stop func()) {
	return startRecordingMember(t, &JoinProblems{}, id, host, listen, f, peers...)
}

// startRecordingMember is like startMember, and records the member's obstacles in problems.
func startRecordingMember(t *testing.T, problems *JoinProblems, id string, host *simnet.Host, listen string, f *fakeMachine, peers ...string) (g *Gossip, stop func()) {
	credentials, err := transport.InsecureCredentials(id)
	require.NoError(t, err)
	door, err := transport.Open(transport.Config{Address: listen, ID: id, Network: host, Credentials: credentials, Refused: func(net.Addr, error) {}})
	require.NoError(t, err)
	calls := transport.NewRPC(door, transport.Identity{Node: id, Cluster: func() string { return "" }}, nil)
	protocol.IdentityCall.Handle(calls, func(context.Context, protocol.CloneQuestion) (protocol.CloneAnswer, error) {
		return protocol.CloneAnswer{ID: id, Instance: id}, nil
	})
	calls.Serve()
	a, err := advertise(f.machine(), "", wildcard, peers)
	require.NoError(t, err)
	g, err = Start(Config{
		ID: id, Door: door, Calls: calls, Advertise: a, Peers: peers, SeenFile: filepath.Join(t.TempDir(), SeenFile),
		Find:    func(context.Context) ([]string, error) { return nil, nil },
		Meta:    func() Meta { return Meta{Address: a.Current(), Version: "v1"} },
		Members: func() []string { return []string{"a", "b"} },
		Changed: func() {}, Obstacle: problems.Record, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)
	stop = sync.OnceFunc(func() {
		require.NoError(t, g.Close(0))
		calls.Close()
		require.NoError(t, door.Close())
	})
	t.Cleanup(stop)
	return g, stop
}

// A peer learns the address of a node that starts before its network, and each later one. The node
// stays a member after the peer has given up on its former address.
func TestPeerFollowsMovingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Minute) })
		n := simnet.New(1, time.Millisecond, 0)
		peer, _ := startMember(t, "a", n.Host("a", "10.0.0.1"), "10.0.0.1:9190", &fakeMachine{prefixes: []string{"10.0.0.1/24"}})
		host, f := n.Host("b", "172.17.0.1"), &fakeMachine{prefixes: []string{bridge}}
		n.Cut(false, simnet.Flow{From: "b", To: "a"})
		mover, crash := startMember(t, "b", host, "172.17.0.1:9190", f, "10.0.0.1")
		time.Sleep(5 * time.Second)
		for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
			host.Move(ip)
			f.set(nil, bridge, ip+"/24")
			n.Cut(false)
			for _, wait := range []time.Duration{4 * time.Second, 2 * time.Minute} {
				time.Sleep(wait)
				require.Equal(t, ip+":9190", peer.Address("b"))
				require.Len(t, peer.Members(), 2)
				require.Len(t, mover.Members(), 2)
			}
		}

		crash()
		time.Sleep(2 * time.Minute)
		m, alive := peer.Member("b")
		require.False(t, alive)
		require.Equal(t, Meta{Address: "10.0.0.3:9190", Version: "v1"}, m.Meta)
	})
}
