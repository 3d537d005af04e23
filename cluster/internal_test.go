// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

func TestMachineAt(t *testing.T) {
	for address, want := range map[string]string{
		"127.0.0.1:9190": "localhost", "127.0.0.2:9190": "localhost", "[::1]:9190": "localhost", "localhost:9190": "localhost",
		"10.0.0.1:9190": "10.0.0.1", "[2001:db8::1]:9190": "2001:db8::1", "node1:9190": "node1",
	} {
		require.Equal(t, want, gossip.Machine(address))
	}
}

// The next segment of the WAL is allocated whole: it must fit when the disk is just not full.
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

func TestTransferWatchdog(t *testing.T) {
	var fatal error
	w := transferWatchdog{fatal: func(err error) { fatal = err }}
	w.observe(raft.ErrLeadershipTransferInProgress)
	require.False(t, w.since.IsZero())
	w.observe(nil)
	require.True(t, w.since.IsZero(), "a successful apply must reset the watchdog")
	w.since = time.Now().Add(-stuckTransferTimeout / 2)
	w.observe(raft.ErrLeadershipTransferInProgress)
	require.NoError(t, fatal)
	w.since = time.Now().Add(-stuckTransferTimeout - time.Second)
	w.observe(raft.ErrLeadershipTransferInProgress)
	require.ErrorContains(t, fatal, "raft#696")
}

// A node that restarts to repair a damaged block may be without a vote for a while, so no two may do it at once.
func TestMayRepair(t *testing.T) {
	well := func(id string) peers.Status { return peers.Status{ID: id, Role: peers.RoleFollower} }
	for name, tc := range map[string]struct {
		change func(a, b, c *peers.Status)
		may    bool // the one in the middle may go
	}{
		"all well":              {func(_, _, _ *peers.Status) {}, true},
		"one is away":           {func(a, _, _ *peers.Status) { a.Role = peers.RoleUnreachable }, false},
		"one is broken":         {func(_, _, c *peers.Status) { c.Err = "applying log entry 7" }, false},
		"one has no vote":       {func(_, _, c *peers.Status) { c.Recovering = "the data directory was empty" }, false},
		"a lower one goes":      {func(a, _, _ *peers.Status) { a.Damaged = "index" }, false},
		"a higher one has time": {func(_, _, c *peers.Status) { c.Damaged = "index" }, true},
		"stopped ones go first": {func(_, _, c *peers.Status) { c.Damaged, c.Err = "index", "applying log entry 7" }, false},
		"a stopped one goes":    {func(a, b, _ *peers.Status) { a.Damaged, b.Err = "index", "applying log entry 7" }, true},
		"two are stopped":       {func(_, b, c *peers.Status) { b.Err, c.Err, c.Damaged = "index", "index", "index" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			a, b, c := well("a"), well("b"), well("c")
			b.Damaged = "chunks/000001"
			tc.change(&a, &b, &c)
			require.Equal(t, tc.may, peers.MayRepair("b", []peers.Status{a, b, c}))
		})
	}
}

// A snapshot costs most for its series. So with many of them the log grows longer before the next one, but not without end.
func TestSnapshotsWeighTheSeries(t *testing.T) {
	const least = 16 << 20
	for series, want := range map[int64]int64{0: least, 10_000: least, 200_000: 200_000 * logBytesPerSeries, 10_000_000: maxSeriesScale * least} {
		require.Equal(t, want, logBytesThreshold(least, series), "%d series", series)
	}
}
