// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestIndexesShrinkAfterBurst(t *testing.T) {
	var tracker Tracker
	var members []*Member
	for i := range 1000 {
		members = append(members, tracker.Join(labels.FromStrings("__name__", "m_bucket", "le", "1", "pod", strconv.Itoa(i)), 0, 0))
	}
	for _, m := range members[1:] {
		tracker.Remove(m)
	}
	tracker.Compact()
	require.Less(t, cap(tracker.families), 10)
	require.Len(t, tracker.byName["m"], 1)
	require.Less(t, cap(tracker.byName["m"]), 10)
	require.Same(t, members[0], tracker.Find(members[0].Labels))
}
