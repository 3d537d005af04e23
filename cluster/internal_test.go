// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

func TestMachineOfAddress(t *testing.T) {
	for address, want := range map[string]string{
		"127.0.0.1:9190": "localhost", "127.0.0.2:9190": "localhost", "[::1]:9190": "localhost", "localhost:9190": "localhost",
		"10.0.0.1:9190": "10.0.0.1", "[2001:db8::1]:9190": "2001:db8::1", "node1:9190": "node1",
	} {
		require.Equal(t, want, gossip.Host(address))
	}
}

// The next WAL segment is preallocated, so it must fit even when the free space is just above the
// limit.
func TestMinFreeHoldsTwoSegments(t *testing.T) {
	for _, tc := range []struct {
		store       string
		given, want int64
	}{
		{raftlog.WAL, 1, 8 << 20},
		{raftlog.WAL, 9 << 20, 9 << 20},
		{raftlog.WAL, 0, 0},
		{raftlog.BoltDB, 1, 1},
	} {
		c, err := Config{Dir: "x", OnFatal: func(error) {}, LogStore: tc.store, LogSegmentBytes: 4 << 20, MinFree: tc.given}.withDefaults()
		require.NoError(t, err)
		require.Equal(t, tc.want, c.MinFree, "%+v", tc)
	}
}

// A node may be unable to vote while it repairs a corrupt block, so only one node may repair at a
// time.
func TestMayRepair(t *testing.T) {
	healthy := func(id string) peers.Status {
		return peers.Status{ID: id, Role: peers.RoleFollower, Voter: true, Report: peers.Report{LastIndex: 9}}
	}
	for name, tc := range map[string]struct {
		change func(a, b, c *peers.Status)
		may    bool // Whether node b may repair.
	}{
		"others healthy":                    {func(_, _, _ *peers.Status) {}, true},
		"other node unreachable":            {func(a, _, _ *peers.Status) { a.Role = peers.RoleUnreachable }, false},
		"other node failed":                 {func(_, _, c *peers.Status) { c.Err = "applying log entry 7" }, false},
		"other node recovering":             {func(_, _, c *peers.Status) { c.Recovering = "the data directory was empty" }, false},
		"other voter catching up":           {func(_, _, c *peers.Status) { c.LastIndex = 8 }, false},
		"lower ID corrupt":                  {func(a, _, _ *peers.Status) { a.Damaged = "index" }, false},
		"higher ID corrupt":                 {func(_, _, c *peers.Status) { c.Damaged = "index" }, true},
		"higher ID corrupt and stopped":     {func(_, _, c *peers.Status) { c.Damaged, c.Err = "index", "applying log entry 7" }, false},
		"lower ID corrupt, own FSM stopped": {func(a, b, _ *peers.Status) { a.Damaged, b.Err = "index", "applying log entry 7" }, true},
		"higher ID and own FSM stopped":     {func(_, b, c *peers.Status) { b.Err, c.Err, c.Damaged = "index", "index", "index" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			a, b, c := healthy("a"), healthy("b"), healthy("c")
			b.Damaged = "chunks/000001"
			tc.change(&a, &b, &c)
			require.Equal(t, tc.may, peers.MayRepair("b", []peers.Status{a, b, c}, 9))
		})
	}
}
