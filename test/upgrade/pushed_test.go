// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
)

// pushedRelease is a Raft snapshot from shortly after a long outage. It has pushed and recorded
// series, and one more pushed series has been forgotten.
const pushedRelease = "testdata/v0.6-level18/pushed"

// TestPushedSeries checks which series of a recorded snapshot pause rules.
func TestPushedSeries(t *testing.T) {
	t.Parallel()
	var want map[string]bool
	b, err := os.ReadFile(pushedRelease + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(b, &want))
	require.NotEmpty(t, want)
	// The snapshot has a flag by which all unknown series counted as pushed. The ruler now infers that
	// from the length of the outage.
	want["forgotten"] = false
	snapshot := t.TempDir()
	unpack(t, pushedRelease, snapshot)
	requirePushed(t, openState(t, snapshot), want)
}

func openState(t *testing.T, snapshot string) *fsm.FSM {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, snapshot)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	return f
}

func requirePushed(t *testing.T, f *fsm.FSM, want map[string]bool) {
	t.Helper()
	require.True(t, f.HasPushedSeries())
	for name, want := range want {
		_, pushed := f.NewestSample(labels.FromStrings("__name__", name))
		require.Equal(t, want, pushed, name)
	}
}
