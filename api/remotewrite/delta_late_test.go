// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A new leader has only the stored samples to tell a retry from a late delta.
func TestLateDeltaAfterFailover(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	send := func(from, to int64, v float64) response {
		m := newResource()
		m.delta("a", from, to, v)
		return c.nodes[2].export(t, m.md, typeV1)
	}
	for _, from := range []int64{0, 10, 20, 50} {
		send(from, from+10, 5).accepted(t)
	}
	c.elect(1)

	rejected, warning := send(20, 30, 5).partial(t)
	require.Zero(t, rejected, "a retry")
	require.Empty(t, warning)

	for name, a := range map[string]response{
		"overlaps the previous interval":     send(15, 30, 5),
		"spans two intervals":                send(10, 30, 10),
		"equals the whole sum":               send(5, 30, 15),
		"ends where the series has no value": send(30, 40, 5),
	} {
		require.Equal(t, 400, a.code, name)
		require.Contains(t, a.text, "1 late_delta", name)
	}

	// The stored samples cannot tell these apart.
	for name, a := range map[string]response{
		"retry of the first delta":     send(0, 10, 5),
		"retry after a pause":          send(50, 60, 5),
		"new, within a known interval": send(25, 30, 5),
	} {
		rejected, warning := a.partial(t)
		require.Zero(t, rejected, name)
		require.Contains(t, warning, "late_delta", name)
	}
	require.Equal(t, []string{"10 5", "20 10", "30 15", "60 20"}, c.sums(t))
}
