// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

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
