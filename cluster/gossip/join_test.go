// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

func TestRemovedNodesAreForgotten(t *testing.T) {
	var members []string
	g := Gossip{
		config: Config{Members: func() []string { return members }},
		known:  map[string]Member{"down": {}, "joining": {}, "removed": {}},
		alive:  map[string]bool{"joining": true},
	}
	g.forgetRemoved()
	require.Len(t, g.known, 3, "the members are not known yet")
	members = []string{"down"}
	g.forgetRemoved()
	require.Equal(t, map[string]Member{"down": {}, "joining": {}}, g.known)
}

func TestPeerThatMakesContactIsNoLongerUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Minute) })
		n := simnet.New(1, time.Millisecond, 0)
		early, late := n.Host("a", "10.0.0.1"), n.Host("b", "10.0.0.2")
		var problems JoinProblems
		g, _ := startRecordingMember(t, &problems, "a", early, "10.0.0.1:9190", &fakeMachine{prefixes: []string{"10.0.0.1/24"}}, "10.0.0.2")
		time.Sleep(2500 * time.Millisecond)
		require.Len(t, problems.List(), 1)

		startMember(t, "b", late, "10.0.0.2:9190", &fakeMachine{prefixes: []string{"10.0.0.2/24"}}, "10.0.0.1")
		time.Sleep(2 * time.Second)
		require.Len(t, g.Members(), 2)
		require.Empty(t, problems.List())
	})
}

// News does not wait for the next probe or join, even if it concerns a node that has never made contact.
func TestChangesSpreadAtOnce(t *testing.T) {
	const delay = 500 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Minute) })
		n := simnet.New(1, time.Millisecond, 0)
		start := func(id, ip string, peers ...string) *Gossip {
			g, _ := startMember(t, id, n.Host(id, ip), ip+":9190", &fakeMachine{prefixes: []string{ip + "/24"}}, peers...)
			return g
		}
		seed, other := start("a", "10.0.0.1"), start("b", "10.0.0.2", "10.0.0.1")
		time.Sleep(21 * time.Second)

		late := start("c", "10.0.0.3", "10.0.0.1")
		time.Sleep(delay)
		require.Len(t, other.Members(), 3)

		time.Sleep(20 * time.Second)
		leaving := time.Now()
		require.NoError(t, late.Close(time.Minute))
		require.Less(t, time.Since(leaving), delay)
		time.Sleep(10 * time.Millisecond)
		require.Len(t, seed.Members(), 2)
		require.Len(t, other.Members(), 2)
	})
}
