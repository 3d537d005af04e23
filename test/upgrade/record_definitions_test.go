// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestMakeDefinitions records the data directory for TestRecordedDefinitions.
func TestMakeDefinitions(t *testing.T) {
	s := prepareNode(t)
	start(t, s)
	harness.AwaitLevel(t, entry.Level, s)
	send(t, s, &prompb.WriteRequest{Timeseries: definedInSnapshot})
	require.NoError(t, s.Stop()) // A clean shutdown takes a snapshot.
	start(t, s)
	snapshots := snapshotDirs(t, s.Dir)
	send(t, s, &prompb.WriteRequest{Timeseries: definedInLog})
	require.NoError(t, s.Kill())
	require.Equal(t, snapshots, snapshotDirs(t, s.Dir), "the second request must be only in the log")
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "live")))
	pack(t, filepath.Join(outputDir(t), "definitions"), s.Dir, nil)
}
