// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// writeTimeout is the time that a remote write request waits for an entry.
const writeTimeout = 10 * time.Second

// proposeBytes proposes an entry of about the given size as a client's request does.
func (n *testNode) proposeBytes(ctx context.Context, size int, mode entry.Mode) error {
	e := entry.Append{Claim: entry.WriteOptions{Values: map[string][]byte{"large": make([]byte, size)}}}
	ctx, cancel := fsm.WithProposalTimeout(ctx, n.Requests, mode, writeTimeout)
	defer cancel()
	_, err := n.Requests.ProposeWith(ctx, e.Encode(), mode)
	return err
}

func limitAllLinks(t *sim, nodes []*testNode, bytesPerSecond int) {
	rates := map[simnet.Flow]int{}
	for _, n := range nodes {
		maps.Copy(rates, linksOf(n, nodes, bytesPerSecond))
	}
	t.net.SetBandwidth(rates)
}

// The entry needs longer than any timeout, and fits into the send buffer of a connection.
func TestSlowLinksCauseNoElection(t *testing.T) {
	const rate, size = 100_000, 4_000_000
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		limitAllLinks(t, nodes, rate)
		term := leader.Roster.CurrentTerm()
		var writers sync.WaitGroup
		writers.Go(func() { assert.NoError(t, leader.proposeBytes(t.Context(), size, entry.Mode{})) })
		time.Sleep(time.Second)
		for _, n := range nodes {
			writers.Go(func() { assert.NoError(t, n.proposeBytes(t.Context(), 1, entry.Mode{}), n.ID()) })
		}
		writers.Go(func() { assert.NoError(t, followers[0].proposeBytes(t.Context(), 1, entry.OnBeat(entry.Schedule{}))) })

		start := time.Now()
		require.ErrorIs(t, leader.proposeBytes(t.Context(), 1, entry.Mode{Urgent: true}), context.DeadlineExceeded)
		require.Equal(t, writeTimeout, time.Since(start), "a rule must not wait for the link")
		writers.Wait()
		for _, n := range nodes {
			require.Equal(t, term, n.Roster.CurrentTerm())
			require.Zero(t, n.metric("deucalion_cluster_proposal_retries_total"), n.ID())
		}
	})
}

func TestLargeEntriesAreForwardedOverSlowLinks(t *testing.T) {
	const rate, size = 300_000, 10_000_000
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		limitAllLinks(t, nodes, rate)
		term := leader.Roster.CurrentTerm()
		var writers sync.WaitGroup
		for _, n := range followers {
			writers.Go(func() { assert.NoError(t, n.proposeBytes(t.Context(), size, entry.Mode{})) })
		}
		writers.Wait()
		for _, n := range nodes {
			require.Equal(t, term, n.Roster.CurrentTerm())
			require.Zero(t, n.metric("deucalion_cluster_proposal_retries_total"), n.ID())
		}
	})
}

// A link that carries almost nothing is no reason to keep a leader, or to keep waiting.
func TestLeaderBehindTricklingLinksIsReplaced(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		t.net.SetBandwidth(linksOf(leader, nodes, 4000))
		start := time.Now()
		err := leader.proposeBytes(t.Context(), 1_000_000, entry.Mode{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, context.Canceled)
		require.Equal(t, writeTimeout, time.Since(start))
		require.NoError(t, followers[0].proposeBytes(t.Context(), 1, entry.Mode{}))
		require.False(t, leader.Roster.IsLeader())
		t.net.SetBandwidth(nil)
	})
}
