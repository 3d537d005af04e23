// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
)

// An attribute reaches all members and wakes the callers of MembersChanged.
func TestAttributesReachAllMembers(t *testing.T) {
	simulate(t, func(t *sim) {
		absent, scrape := attribute.NewKey[*int]("absent"), attribute.NewKey[int]("scrape")
		nodes := startCluster(t, nil)
		for _, n := range nodes {
			absent.Publish(n.Reporter, func() *int { return nil })
		}
		time.Sleep(time.Second)
		changed := nodes[2].Roster.MembersChanged()
		scrape.Publish(nodes[0].Reporter, func() int { return 1 })
		select {
		case <-changed:
		case <-time.After(10 * time.Second):
			t.Fatal("MembersChanged did not fire for a new attribute")
		}
		for _, n := range nodes {
			require.Eventually(t, func() bool {
				text := ""
				for _, m := range n.Roster.Members() {
					text += fmt.Sprint(m.ID, string(m.Told[scrape.Name()]), string(m.Told[absent.Name()]), " ")
				}
				return text == "n01 n1 n2 "
			}, 60*time.Second, 10*time.Millisecond, "%v", n.Roster.Members())
		}
		nodes[1].crash()
		require.Eventually(t, func() bool { return len(nodes[2].Roster.Members()) == 2 }, 60*time.Second, 10*time.Millisecond)
	})
}

// Members, Reports and Nodes all distinguish the four states of an attribute. An undecodable one is
// counted on every read and logged once.
func TestAttributeStates(t *testing.T) {
	simulate(t, func(t *sim) {
		const failures = "deucalion_cluster_attribute_decode_failures_total"
		count := attribute.NewKey[int]("count")
		log := &logBuffer{}
		nodes := startCluster(t, func(c *cluster.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		reader := nodes[0]
		count.Publish(nodes[1].Reporter, func() int { return 7 })
		attribute.NewKey[string](count.Name()).Publish(nodes[2].Reporter, func() string { return "seven" })
		time.Sleep(time.Second)

		members, statuses := reader.Roster.Members(), reader.Reporter.PollMembers(t.Context())
		for i, want := range []attribute.State{attribute.NotReported, attribute.Present, attribute.Undecodable} {
			require.Equal(t, want, count.Get(members[i]).State, members[i].ID)
			require.Equal(t, want, count.Get(statuses[i]).State, statuses[i].ID)
		}
		require.Equal(t, 7, attribute.Lookup(count, reader.Roster.Reports(), "n1").Value)
		require.ErrorContains(t, attribute.Lookup(count, reader.Roster.Reports(), "n2").Err, `"count"`)
		require.Equal(t, 3.0, reader.metric(failures))
		require.Equal(t, 1, strings.Count(log.String(), "peer=n2 attribute=count"))

		// The report of a node that is only reachable through a third one is stale.
		t.net.Cut(false, flowsBetween(reader, nodes[1:2])...)
		time.Sleep(cluster.DefaultElectionTimeout + time.Second)
		members = reader.Roster.Members()
		require.Len(t, members, 3)
		require.Equal(t, "n2", members[1].Relay)
		stale := count.Get(members[1])
		require.Equal(t, attribute.Stale, stale.State)
		last, ok := stale.LastKnown()
		require.True(t, ok)
		require.Equal(t, 7, last)
		require.Equal(t, attribute.Stale, attribute.Lookup(count, reader.Roster.Reports(), "n1").State)
		require.Equal(t, attribute.Stale, count.Get(reader.Reporter.PollMembers(t.Context())[1]).State)
	})
}
