// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "net/netip"

// The machines of the nodes, which cluster/membership tells apart.
var (
	// AddressesAttr lists the IP addresses of a node's machine.
	AddressesAttr = newAttribute[[]netip.Addr]("addresses")

	// LoopbackAttr is the node's LoopbackID.
	LoopbackAttr = newAttribute[string]("loopback")
)
