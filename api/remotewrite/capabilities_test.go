// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
)

// An embedder's implementations may have only the released methods.
func TestFallbacksForReleasedInterfaces(t *testing.T) {
	require.NoError(t, resolveProposer(struct{ fsm.Proposer }{}).Leaderless())
	require.Nil(t, resolveCluster(nil))
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		<-resolveCluster(struct{ peerNetwork }{}).MembersChanged()
		require.Equal(t, 50*time.Millisecond, time.Since(start), "the leader is polled")
	})
}
