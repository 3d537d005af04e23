// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSplitAddress(t *testing.T) {
	for addr, want := range map[string]string{
		"node1": "node1 9", "node1:1": "node1 1", "node1:0": "node1 9", ":1": " 1",
		"10.0.0.1": "10.0.0.1 9", "[10.0.0.1]:1": "10.0.0.1 1",
		"[fd00::1]": "fd00::1 9", "[fd00::1]:1": "fd00::1 1",
	} {
		host, port, err := splitAddress(addr, 9)
		require.NoError(t, err, addr)
		require.Equal(t, want, host+" "+itoa(port), addr)
	}
	for addr, want := range map[string]string{
		"fd00::5:9190": "in brackets", "::1": "in brackets", "http://node1:9190": "want host:port",
		"node1:gossip": `invalid port "gossip"`, "node1:91900": "invalid port",
	} {
		_, _, err := splitAddress(addr, 9)
		require.ErrorContains(t, err, want, addr)
	}
}

func itoa(port int) string { return (&net.TCPAddr{Port: port}).String()[1:] }

func TestInvalidPeer(t *testing.T) {
	for _, peer := range []string{"fd00::1:9190", "node1:x", "", ":9190"} {
		require.ErrorContains(t, CheckPeers([]string{"node1", peer}), "--cluster.peer="+peer+": ")
	}
}

func TestAdvertiseAddress(t *testing.T) {
	listen := &net.TCPAddr{IP: net.IPv6unspecified, Port: 7}
	for given, want := range map[string]string{
		"node1": "node1:7", "node1:9": "node1:9", "node1:0": "node1:7", "10.0.0.1:9": "10.0.0.1:9", "[10.0.0.1]:9": "10.0.0.1:9",
		"[fd00::1]": "[fd00::1]:7", "[fd00::1]:9": "[fd00::1]:9", "[fd00::1]:0": "[fd00::1]:7",
	} {
		got, err := Advertise(given, listen, nil)
		require.NoError(t, err, given)
		require.Equal(t, want, got.Address)
	}
	for given, want := range map[string]string{"fd00::1:9": "in brackets", "0.0.0.0:9": "wildcard", "[::]": "wildcard", ":9": "wildcard"} {
		_, err := Advertise(given, listen, nil)
		require.ErrorContains(t, err, want, given)
		require.ErrorContains(t, err, "--cluster.advertise-address")
	}
}

// Brackets are allowed around IPv4 addresses too, so that a template such as a Kubernetes manifest
// works for both address families.
func TestAddressInBrackets(t *testing.T) {
	for given, want := range map[string]string{"[10.0.0.1]:9190": "10.0.0.1", "[fd00::1]:9190": "fd00::1", "10.0.0.1:9190": "10.0.0.1"} {
		a, err := Advertise(given, &net.TCPAddr{IP: net.IPv6unspecified, Port: 1}, nil)
		require.NoError(t, err, given)
		require.Equal(t, net.JoinHostPort(want, "9190"), a.ipPort().String())
	}
}

func TestReachableHTTPAddress(t *testing.T) {
	a, err := Advertise("10.0.0.1:2", &net.TCPAddr{}, nil)
	require.NoError(t, err)
	for given, want := range map[string]string{
		"127.0.0.1:1": "127.0.0.1:1", "node1:1": "node1:1", "0.0.0.0:1": "10.0.0.1:1", "[::]:1": "10.0.0.1:1", ":1": "10.0.0.1:1", "": "",
	} {
		require.Equal(t, want, a.Reachable(given), given)
	}
}
