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

// A node may be unable to vote while it repairs a corrupt block, so only one node may repair at a
// time.
func TestMayRepair(t *testing.T) {
	healthy := func(id string) peers.Status { return peers.Status{ID: id, Role: peers.RoleFollower} }
	for name, tc := range map[string]struct {
		change func(a, b, c *peers.Status)
		may    bool // Whether node b may repair.
	}{
		"others healthy":                    {func(_, _, _ *peers.Status) {}, true},
		"other node unreachable":            {func(a, _, _ *peers.Status) { a.Role = peers.RoleUnreachable }, false},
		"other node failed":                 {func(_, _, c *peers.Status) { c.Err = "applying log entry 7" }, false},
		"other node recovering":             {func(_, _, c *peers.Status) { c.Recovering = "the data directory was empty" }, false},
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
			require.Equal(t, tc.may, peers.MayRepair("b", []peers.Status{a, b, c}))
		})
	}
}

// The cost of a snapshot grows with the number of series, so the log size threshold does too, up to
// a limit.
// Late samples take long to apply and little space in the log, so only the time bounds their replay.
func TestSlowEntriesMakeASnapshotDue(t *testing.T) {
	limits := snapshotLimits{logBytes: 16 << 20, entries: 1 << 20, age: 30 * time.Minute}
	last := progress{logBytes: 1 << 30, applyTime: time.Hour}
	due := func(applying time.Duration, scale float64) bool {
		now := progress{logBytes: last.logBytes + 1<<20, applyTime: last.applyTime + applying}
		return limits.reached(last, now, 500, time.Minute, scale)
	}
	require.False(t, due(10*time.Second, 1))
	require.True(t, due(20*time.Second, 1))
	require.False(t, due(20*time.Second, fetchedScale), "another node is fetching the last snapshot")
}

func TestLogBytesThreshold(t *testing.T) {
	const configured = 16 << 20
	for series, want := range map[int64]int64{0: configured, 10_000: configured, 200_000: 200_000 * logBytesPerSeries, 10_000_000: maxSeriesScale * configured} {
		require.Equal(t, want, logBytesThreshold(configured, series, 0), "%d series", series)
		if series > 0 {
			require.Equal(t, min(3*want, maxSeriesScale*configured), logBytesThreshold(configured, series, series), "%d series of a pair", series)
		}
	}
}
