// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// This file finds the IP addresses that several machines have, such as that of Docker's bridge. Like
// localhost, such an address leads to something different on each machine. The leader records them,
// because they determine the labels of series, which must not change while a machine is down.

const (
	// addressInterval is how often a node lists the addresses of its machine.
	addressInterval = 5 * time.Second
	// addressSettleTime is how long a node waits before it reports a new address. By then, the
	// previous holder of a floating address has stopped reporting it.
	addressSettleTime = 3 * addressInterval
	// maxAddresses limits the size of a node's report.
	maxAddresses = 1024
)

var sharedAddressesKey = kv.BindJSON[[]netip.Addr](kv.SharedAddresses)

// SharedAddresses returns the sorted IP addresses that several of the machines have on an interface,
// such as that of Docker's bridge. It does not change while a node is down.
func (m *Manager) SharedAddresses() []netip.Addr {
	shared, _, _ := sharedAddressesKey.Get(m.fsm) // The leader replaces an undecodable list.
	return shared
}

// watchAddresses keeps m.addresses up to date, from the time when a peer has another loopback interface.
func (m *Manager) watchAddresses(ctx context.Context) {
	for ctx.Err() == nil && !m.hasRemotePeer() {
		timeutil.Sleep(ctx, timeutil.Until(raftnode.ReviewInterval))
	}
	var since map[netip.Addr]time.Time
	for ctx.Err() == nil {
		since = addressesSince(since, m.interfaceIPs(), time.Now())
		settled := []netip.Addr{}
		for _, address := range slices.SortedFunc(maps.Keys(since), netip.Addr.Compare) {
			if time.Since(since[address]) >= addressSettleTime && len(settled) < maxAddresses {
				settled = append(settled, address)
			}
		}
		m.addresses.Store(&settled)
		timeutil.Sleep(ctx, timeutil.Until(addressInterval))
	}
}

func (m *Manager) ownAddresses() (addresses []netip.Addr, known bool) {
	own := m.addresses.Load()
	if own == nil {
		return nil, false
	}
	return *own, true
}

func (m *Manager) hasRemotePeer() bool {
	for _, r := range m.peers.Fresh(m.raft.OtherMembers()) {
		if protocol.LoopbackAttr.Get(r).Or(m.loopback) != m.loopback {
			return true
		}
	}
	return false
}

// addressesSince returns when each routable address in ips first appeared, given the previous result.
// The addresses of the first call get the zero time, so that a start does not delay them.
func addressesSince(previous map[netip.Addr]time.Time, ips []net.IP, now time.Time) map[netip.Addr]time.Time {
	since := map[netip.Addr]time.Time{}
	for _, ip := range ips {
		address, _ := netip.AddrFromSlice(ip)
		address = address.Unmap()
		if !address.IsGlobalUnicast() {
			continue
		}
		first, known := previous[address]
		if !known && previous != nil {
			first = now
		}
		since[address] = first
	}
	return since
}

// recordSharedAddresses is the leader task that updates SharedAddresses. It changes nothing unless
// every member has reported its addresses.
func (m *Manager) recordSharedAddresses(ctx context.Context) error {
	own, known := m.ownAddresses()
	if !known {
		return nil
	}
	byLoopback := map[string][]netip.Addr{m.loopback: own}
	others := m.raft.OtherMembers()
	reports := m.peers.Fresh(others)
	for _, id := range others {
		addresses := attribute.Lookup(protocol.AddressesAttr, reports, id)
		if addresses.State != attribute.Present {
			return nil
		}
		byLoopback[protocol.LoopbackAttr.Get(reports[id]).Or("")] = addresses.Value
	}
	shared := repeatedAddresses(byLoopback)
	if slices.Equal(shared, m.SharedAddresses()) {
		return nil
	}
	m.logger.Info("Updating the addresses that several machines have; each machine scrapes its own targets at these", "addresses", shared)
	var changes kv.Changes
	sharedAddressesKey.Set(&changes, shared)
	return m.requests.PutAsLeader(ctx, changes)
}

// repeatedAddresses returns the sorted addresses that are in more than one of the lists.
func repeatedAddresses(lists map[string][]netip.Addr) (repeated []netip.Addr) {
	count := map[netip.Addr]int{}
	for _, list := range lists {
		for _, address := range list {
			count[address]++
			if count[address] == 2 {
				repeated = append(repeated, address)
			}
		}
	}
	slices.SortFunc(repeated, netip.Addr.Compare)
	return repeated
}
