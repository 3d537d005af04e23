// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
)

func TestPrometheusSnapshotsTheBlocksOfABackup(t *testing.T) {
	dir := t.TempDir()
	b, err := bucket.OpenPath(dir)
	require.NoError(t, err)
	c := newCluster(t, "a", "eu", "intact", "older", "corrupt")
	first := c.backUp(b)
	require.NoError(t, b.Delete(t.Context(), blockObject(first, 1, "tombstones")))
	edit(t, b, blockObject(first, 2, "tombstones"), truncate)
	require.NoError(t, verifyBackup(t, b, first), "a restore does not need the files")
	c.set(3, "new")
	c.backUpAndPrune(b, 1)

	options := tsdb.DefaultOptions()
	options.RetentionDuration = 0
	db, err := tsdb.Open(filepath.Join(dir, folder), quiet, nil, options, nil)
	require.NoError(t, err)
	defer db.Close()
	snapshot := t.TempDir()
	require.NoError(t, db.Snapshot(snapshot, true))
	copied, err := filepath.Glob(filepath.Join(snapshot, "*", "index"))
	require.NoError(t, err)
	require.Len(t, copied, 4)
}
