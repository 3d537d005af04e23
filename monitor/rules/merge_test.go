// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

func TestMergeStates(t *testing.T) {
	now, id := time.Unix(1e9, 0).UTC(), alertsID("group", "rule")
	key := storedAlerts.Key(id).Name()
	alert := func(name string, state rules.AlertState, age time.Duration) *rules.Alert {
		return &rules.Alert{Labels: labels.FromStrings("name", name), State: state, ActiveAt: now.Add(-age)}
	}
	state := func(age time.Duration, alerts ...*rules.Alert) map[string][]byte {
		var c kv.Changes
		groupPositions.Set(&c, "group", position{Slot: now.Add(-age), Interval: time.Second})
		values, err := c.Encoded()
		require.NoError(t, err)
		values[key] = encodeAlerts(func(add func(*rules.Alert)) {
			for _, a := range alerts {
				add(a)
			}
		}, nil)
		return values
	}
	earliest, reached := alert("both", rules.StatePending, time.Minute), alert("zonal", rules.StateFiring, time.Minute)
	single := alert("single", rules.StatePending, time.Second)
	a := state(0, alert("both", rules.StatePending, time.Second), reached)
	b := state(5*time.Second, earliest, alert("zonal", rules.StateInactive, time.Hour), single)
	outdated := state(time.Hour, alert("both", rules.StateFiring, 2*time.Hour))
	want := state(0, reached, earliest, single)
	for _, states := range [][]map[string][]byte{{a, b, outdated}, {outdated, nil, b, a, state(0)}} {
		got, err := MergeStates(states...)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}

	got, err := MergeStates(outdated, state(0))
	require.NoError(t, err)
	require.Equal(t, state(0), got, "an alert that resolved long ago must be deleted")

	resolved := alert("zonal", rules.StateInactive, time.Minute)
	resolved.ResolvedAt = now
	got, err = MergeStates(state(time.Second, reached), state(0, resolved))
	require.NoError(t, err)
	require.Equal(t, state(0, resolved), got, "a later resolution wins")

	got, err = MergeStates(a, map[string][]byte{key: {1}}, b)
	require.Error(t, err)
	require.Equal(t, want, got, "a corrupt state must not affect the others")
}
