// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

func TestReadinessOf(t *testing.T) {
	require.Equal(t, assign.Ready, readinessOf(nil))
	for cause, want := range map[error]assign.Readiness{
		errors.New("no leader"): assign.Unready,
		cluster.ErrLagging:      assign.Lagging,
		cluster.ErrDiskFull:     assign.DiskFull,
		cluster.ErrClockOff:     assign.ClockOff,
		cluster.ErrDraining:     assign.Draining,
		cluster.ErrStopped:      assign.Stopped,
		cluster.ErrFSMFailed:    assign.Stopped,
		errors.Join(cluster.ErrFSMFailed, cluster.ErrDiskFull): assign.DiskFull,
	} {
		require.Equal(t, want, readinessOf(fmt.Errorf("%w: %w", cluster.ErrNotReady, cause)), cause)
	}
}

// A stale report still counts, because the node is live.
func TestReportOf(t *testing.T) {
	for state, want := range map[string]assign.Report{
		`{}`:                     {},
		`{"cannot_commit":true}`: {CannotCommit: true},
		`{"backlogged":true}`:    {Backlogged: true},
		`{"overloaded":true}`:    {Overloaded: true},
		`{"isolated":true}`:      {Isolated: true},
		`{"spreads":true}`:       {Spreads: true},
	} {
		m := scraping("n2")[0]
		m.Told[protocol.ScrapeStateAttr.Name()] = json.RawMessage(state)
		m.Stale, m.Relay = true, "n3"
		want.ID = "n2"
		want.Offers, want.HasState = true, true
		want.Stale, want.Relayed = true, true
		require.Equal(t, want, reportOf(m))
	}
	require.Equal(t, assign.Report{ID: "n2"}, reportOf(cluster.Member{ID: "n2"}), "an island")
}

func TestNodeFollowsTheNewestCommittedSet(t *testing.T) {
	c := newFakeCluster(scraping("n1")...)
	s := &Scraper{cluster: FakeCluster(c)}
	s.connectPeers(promauto.With(nil))
	c.members[0].Told[protocol.ScrapeMembersAttr.Name()] = json.RawMessage(`{"version":1,"nodes":["n1","n2","n3"]}`)
	require.Equal(t, []string{"n1", "n2", "n3"}, s.stepAssignment().Members, "a partitioned node takes over nothing")

	c.members = append(c.members, scraping("n2", "n3")...)
	c.members[1].Told[protocol.ScrapeMembersAttr.Name()] = json.RawMessage(`{"version":2,"nodes":["n1","n2"]}`)
	a := s.stepAssignment()
	require.Equal(t, []string{"n1", "n2"}, a.Members, "a follower that lags takes over")
	owner, down := a.LocalOwner([]string{"n3"}, assign.Target{Key: 1})
	require.Equal(t, "n3", owner)
	require.False(t, down, "the machine of a running node is not down")
}
