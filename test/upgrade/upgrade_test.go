// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// TestUpgrade starts this version on the data directory that each release left after a kill -9.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	for _, release := range releases(t) {
		t.Run(filepath.Base(release), func(t *testing.T) {
			want := recorded(t, release)
			most, early, config := newEndpoints(t)
			if want.Unshipped == "" {
				config = ""
			}
			var flags []string
			if want.Held {
				flags = []string{replicaLabelFlag}
			}
			s := prepareNodeWithFlags(t, flags, config)
			unpack(t, release, s.Dir)
			start(t, s)
			requireHeldLevel(t, s)
			requireSameResults(t, want, queryResults(t, s))
			if want.Unshipped != "" { // Remote write resumes from the persisted send positions.
				most.await(t, want.Unshipped, 1)
				early.await(t, want.Unshipped, 1)
				require.Zero(t, most.samples("counter"), "samples that the endpoint already had were sent again")
				early.await(t, "counter", 12+4)
				require.Less(t, early.samples("counter"), 36, "samples from before the snapshot were sent again")
			}

			// The node accepts writes, and keeps all data across a restart from a snapshot in this
			// version's format.
			runCommand(t, "confirm-upgrade", "--url="+s.Addr)
			more := prompb.TimeSeries{Labels: client.Labels("__name__", "more"), Samples: []prompb.Sample{{Timestamp: base + 4*hour, Value: 7}}}
			send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{more}})
			require.NoError(t, s.Stop())
			start(t, s)
			got := queryResults(t, s)
			require.Equal(t, 1, len(got.Data[`{__name__="more"}`]))
			delete(got.Data, `{__name__="more"}`)
			got.Digest = want.Digest
			requireSameResults(t, want, got)
			if want.Held { // The held samples have survived, and fill the gap when the standby takes over.
				send(t, s, &prompb.WriteRequest{Timeseries: heldInLog.scrape("b", 4)})
				heldInLog.requireStored(t, s, 2, 3, 4)
			}
		})
	}
}

func requireSameResults(t *testing.T, want, got upgrade.Results) {
	t.Helper()
	require.Empty(t, client.Diff(want.Data, got.Data, 10))
	require.Equal(t, len(want.Starts), len(got.Starts))
	for key := range want.Starts {
		require.Equal(t, want.Starts[key], got.Starts[key], key)
	}
	require.JSONEq(t, string(want.Metadata), string(got.Metadata))
	require.JSONEq(t, string(want.Exemplars), string(got.Exemplars))
	if want.Senders != nil {
		require.JSONEq(t, string(want.Senders), string(got.Senders))
	}
	require.Equal(t, want.Digest, got.Digest, "the digest must not change between versions, or a mixed cluster would report corruption")
}
