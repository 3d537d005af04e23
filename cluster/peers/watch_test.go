// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRemovedNodesAreForgotten(t *testing.T) {
	table := NewTable(nil, nil)
	table.Configure(Options{ID: "self", Timeout: StaleAfter})
	now := table.awake.Now()
	table.members = map[string]*member{
		"self":    {},
		"down":    {stopWatch: func() {}, respondedAt: now.Add(-2 * forgetAfter)},
		"removed": {stopWatch: func() {}, respondedAt: now.Add(-2 * forgetAfter)},
		"joining": {respondedAt: now},
	}
	table.Watch(t.Context(), nil, []string{"down"})
	require.Equal(t, []string{"down", "joining", "self"}, slices.Sorted(maps.Keys(table.members)))
}

// A disk with occasional slow writes would otherwise keep the checks of all nodes at their full rate.
func TestSlowWriteIsOnlyAReading(t *testing.T) {
	var slow, received Report
	slow.Fitness.Fsync.Last, slow.Fitness.WantsWrite = time.Second, true
	require.True(t, sameState(received, slow))
	setReadings(&received.NodeReport, readingsOf(slow.NodeReport))
	require.Equal(t, slow, received)
}
