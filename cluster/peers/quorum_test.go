// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A restarting voter causes no warning. One that stays down causes a warning that is repeated
// periodically.
func TestQuorumWatch(t *testing.T) {
	var w QuorumWatch
	now := time.Now()
	all, two, three := newQuorum(5, nil, nil), newQuorum(5, []string{"a", "b"}, nil), newQuorum(5, []string{"a"}, nil)
	require.False(t, w.warningDue(two, now))
	require.False(t, w.warningDue(all, now.Add(missingVoterDelay)))
	require.False(t, w.warningDue(all, now.Add(3*missingVoterDelay)))
	require.False(t, w.warningDue(two, now.Add(missingVoterDelay)))
	now = now.Add(2 * missingVoterDelay)
	require.True(t, w.warningDue(two, now))
	require.False(t, w.warningDue(two, now.Add(time.Minute)))
	require.True(t, w.warningDue(two, now.Add(missingVoterRepeat)))
	require.False(t, w.warningDue(three, now.Add(missingVoterRepeat)))
	require.True(t, w.warningDue(three, now.Add(missingVoterRepeat+missingVoterDelay)))
}
