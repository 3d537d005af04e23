// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// pushedRelease is a Raft snapshot from shortly after a long outage. It has pushed and recorded
// series, and one more pushed series has been forgotten.
const pushedRelease = "testdata/v0.6-level18/pushed"

// TestPushedSeries checks which series of a recorded snapshot pause rules.
func TestPushedSeries(t *testing.T) {
	t.Parallel()
	var want map[string]bool
	readJSON(t, pushedRelease, &want)
	require.NotEmpty(t, want)
	// The snapshot has a flag by which all unknown series counted as pushed. The ruler now infers that
	// from the length of the outage.
	want["forgotten"] = false
	snapshot := t.TempDir()
	unpack(t, pushedRelease, snapshot)
	state := openState(t, snapshot)
	requirePushed(t, state, want)

	samples := client.Data{}
	for name, at := range map[string]int64{"forgotten": 0, "first": 2 * hour, "recorded": 2 * hour, "second": 2 * hour} {
		samples[name] = []client.Sample{{T: base + at, Bits: math.Float64bits(1)}}
	}
	require.Empty(t, client.Diff(samples, samplesByName(t, state), 10))
}

func samplesByName(t *testing.T, f *fsm.FSM) client.Data {
	q, err := f.Querier(0, endOfTime)
	require.NoError(t, err)
	defer q.Close()
	data := client.Data{}
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		name, it := set.At().Labels().Get("__name__"), set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			data[name] = append(data[name], client.SampleOf(it, kind))
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return data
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
