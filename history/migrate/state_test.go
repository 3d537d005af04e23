// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

const hour = int64(3_600_000)

func TestRaisedRetentionReopensOnlyTheExpiredRange(t *testing.T) {
	r := &record{MinTime: 10 * hour, MaxTime: 90 * hour, Verified: true}
	s := state{Sources: map[string]*record{"block": r}, ObservedAt: 100 * hour}
	require.False(t, s.observe(5*hour, 105*hour, 0), "nothing has expired")
	require.True(t, s.observe(20*hour, 120*hour, 0))
	require.False(t, s.observe(20*hour-1000, 120*hour, 20*hour), "the clock was corrected")
	require.False(t, r.hasGap(s.Horizon))

	// This node is down for two hours, and the other nodes raise the retention at some point.
	require.True(t, s.observe(15*hour, 122*hour, 20*hour))
	require.True(t, r.hasGap(s.Horizon))
	require.InDelta(t, 22*hour, r.From, 1000)
}

func TestStateOfEarlierReleaseIsUnverified(t *testing.T) {
	var s state
	require.NoError(t, json.Unmarshal([]byte(`{"blocks":["block"],"head":"wal/00000000:32768"}`), &s))
	s.upgrade()
	s.expire(20 * hour) // The cutoff at the upgrade.
	for _, name := range []string{"block", walName} {
		require.False(t, s.Sources[name].Verified)
		require.False(t, s.Sources[name].hasGap(20*hour))
		require.True(t, s.Sources[name].hasGap(19*hour))
	}
}
