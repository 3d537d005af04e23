// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

type twoMachines struct{ *fakeCluster }

func (twoMachines) Machines() (map[string]string, bool) {
	return map[string]string{"n1": "a", "down": "b"}, true
}

func TestTargetsOfRemovedNodesAreForgotten(t *testing.T) {
	c := discoveryComparer{
		client: &peerClient{Cluster: FakeCluster(twoMachines{newFakeCluster()})},
		peers:  map[string]*peerTargets{"down": {}, "removed": {}},
	}
	c.own = &atomic.Pointer[inventory]{}
	c.own.Store(&inventory{})
	require.True(t, c.isOutdated())
	require.Equal(t, map[string]*peerTargets{"down": {}}, c.peers)
}
