// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// A merge that fails at the end of its window must not keep the live samples of remote write waiting.
func TestRepeatedWindowIsNoProgress(t *testing.T) {
	var p mergeProgress
	for range 100 {
		p.begin(10, 19).Tick()
	}
	require.EqualValues(t, maxWindowAttempts, p.steps())
	p.begin(0, 9).Tick()
	require.EqualValues(t, maxWindowAttempts+1, p.steps())
}

// A leader that was paused still has the report from before the other node became an island.
func TestOldReportDoesNotEndTheWaitForMerges(t *testing.T) {
	for name, c := range map[string]struct {
		member cluster.Member
		status string
		want   bool
	}{
		"merged":      {status: `{}`, want: true},
		"has a store": {status: `{"store":true}`},
		"old report":  {member: cluster.Member{Stale: true}, status: `{}`},
		"relayed":     {member: cluster.Member{Stale: true, Relay: "n2"}, status: `{}`, want: true},
	} {
		c.member.Told = map[string]json.RawMessage{protocol.IslandAttr.Name(): json.RawMessage(c.status)}
		require.Equal(t, c.want, haveMerged([]cluster.Member{c.member}), name)
	}
}
