// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// FullCluster exports fullCluster to the external tests.
type FullCluster = fullCluster

// The fakes take the same branches as a real node.
var (
	_ fullCluster = (*failoverHarness)(nil)
	_ fullCluster = (*fakePeer)(nil)
	_ fullPeers   = (*fakePeer)(nil)
)

func TestFallbacksForReleasedInterfaces(t *testing.T) {
	full := newFakeCluster("n1", "n2").nodes[0]
	require.NotEmpty(t, suffixFor(resolvePeers(full), "n2"))
	require.Empty(t, suffixFor(resolvePeers(struct{ Peers }{full}), "n2"), "all nodes share one machine")
	require.Nil(t, resolvePeers(nil))

	require.True(t, resolveCluster(merging{full}).MergePending())
	basic := resolveCluster(struct{ Cluster }{merging{full}})
	require.False(t, basic.MergePending())
	require.True(t, basic.MayHaveLeader(), "an island must not renew alerts")
}
