// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

// This file recognizes the hosts that refer to something different on each machine.
//
// Nodes that share an advertised host and a network namespace count as one machine, which is named
// after the first node. When a second machine joins, series with node names permanently replace
// those with localhost. The list of addresses that several machines have, such as Docker's
// 172.17.0.1, changes only while all nodes are running. A floating address that moves between the
// machines is an ordinary target.

import (
	"net/netip"
	"slices"
	"strings"
)

// localNames holds the names for the local machine in the hosts files of Debian, Red Hat, Docker
// and Podman.
var localNames = map[string]bool{
	"localhost": true, "localhost.localdomain": true, "localhost4": true, "localhost4.localdomain4": true,
	"localhost6": true, "localhost6.localdomain6": true, "ip6-localhost": true, "ip6-loopback": true,
	"host.docker.internal": true, "gateway.docker.internal": true, "host.containers.internal": true,
}

// ClassifyHost reports whether host refers to something different on each machine, and whether it
// is one of the usual names or addresses of the machine itself. shared holds the addresses that
// several machines have.
func ClassifyHost(host string, shared []netip.Addr) (local, usual bool) {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if localNames[host] || strings.HasSuffix(host, ".localhost") {
		return true, true
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return false, false
	}
	ip = ip.Unmap()
	usual = ip.IsUnspecified() || ip == netip.IPv6Loopback() || ip == netip.AddrFrom4([4]byte{127, 0, 0, 1})
	return usual || ip.IsLoopback() || ip.IsLinkLocalUnicast() || slices.Contains(shared, ip), usual
}
