// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// fakeOrchestrator implements cluster.Siblings like a StatefulSet, which runs the nodes n0 to
// n<wanted-1>.
type fakeOrchestrator struct {
	mu     sync.Mutex
	wanted int
	broken bool
}

func (s *fakeOrchestrator) set(wanted int, broken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted, s.broken = wanted, broken
}

func (s *fakeOrchestrator) Addresses(context.Context) (hosts []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broken {
		return nil, errors.New("pods is forbidden")
	}
	for i := range s.wanted {
		hosts = append(hosts, fmt.Sprintf("10.0.0.%d", i+1))
	}
	return hosts, nil
}

func (s *fakeOrchestrator) Dropped(_ context.Context, nodes []string) (dropped []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broken {
		return nil, errors.New("pods is forbidden")
	}
	for _, id := range nodes {
		if id >= fmt.Sprintf("n%d", s.wanted) {
			dropped = append(dropped, id)
		}
	}
	return dropped, nil
}

// Nodes without configured peers discover each other through the orchestrator. Only the nodes that
// it drops are removed. A scale-down from five nodes to three leaves no dead voters, which would
// use up the failure tolerance.
func TestSiblings(t *testing.T) {
	simulate(t, func(t *sim) {
		s := &fakeOrchestrator{wanted: 3, broken: true}
		start := func(i int) *testNode {
			return startNode(t, cluster.Config{NodeID: fmt.Sprintf("n%d", i), ListenAddress: fmt.Sprintf("10.0.0.%d:9190", i+1), BootstrapExpect: 3, Siblings: s})
		}
		nodes := []*testNode{start(0), start(1), start(2)}
		time.Sleep(5 * time.Second)
		require.ErrorContains(t, nodes[0].Ready(), "pods is forbidden")
		s.set(5, false)
		nodes = append(nodes, start(3), start(4))
		for _, n := range nodes {
			n.waitReady()
			n.waitVoter(n.ID())
		}

		nodes[1].stop() // This node is only being restarted, slowly.
		s.set(3, false)
		nodes[3].stop()
		time.Sleep(20 * time.Second)
		_, member := nodes[0].voting("n3")
		require.True(t, member, "a dropped node must not be removed before scaleDownDelay")
		nodes[1].start()
		nodes[4].stop()
		waitGone(t, nodes[:1], "n3")
		waitGone(t, nodes[:1], "n4")
		nodes[2].stop()
		time.Sleep(time.Minute)
		require.ElementsMatch(t, []string{"n0", "n1", "n2"}, nodes[0].Roster.Voters())
		nodes[0].mustWrite(1)

		s.set(5, false)
		nodes[2].start()
		nodes[3].start()
		nodes[0].waitVoter("n3") // It rejoins with its old data.
		nodes[3].waitCount(nodes[0].count())

		// So does a node that an operator has removed before the scale-down.
		_, err := nodes[0].Membership.RemovePeer(t.Context(), "n3")
		require.NoError(t, err)
		s.set(3, false)
		nodes[3].stop()
		time.Sleep(time.Minute)
		s.set(4, false)
		nodes[3].start()
		nodes[0].waitVoter("n3")
	})
}
