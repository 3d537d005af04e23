// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"math"
	"testing"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// Prometheus can take its own snapshots of a user snapshot, and can add to its samples.
func TestPrometheusContinuesAUserSnapshot(t *testing.T) {
	open := func(t *testing.T, dir string) *tsdb.DB {
		options := tsdb.DefaultOptions()
		options.RetentionDuration = 0
		db, err := tsdb.Open(dir, nil, nil, options, nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		return db
	}
	for name, persist := range map[string]func(*Snapshot, context.Context, string) error{
		"linked": (*Snapshot).PersistLinked, "xor": (*Snapshot).PersistCompatible,
	} {
		t.Run(name, func(t *testing.T) {
			x := openManual(t)
			x.fill("plain", base, 10)
			x.freezeFlush()
			x.fill("deleted", base+partition, 10)
			x.freezeFlush()
			x.delete("deleted", base+partition+4*minute, base+partition+5*minute)
			x.SetFloatEncoding(chunkenc.EncXOR2)
			x.fill("unflushed", base+2*partition, 10)
			x.Freeze()
			snap := x.Snapshot()
			defer snap.Release()
			dir := t.TempDir()
			require.NoError(t, persist(snap, t.Context(), dir))

			db := open(t, dir)
			require.Len(t, db.Blocks(), 3)
			app := db.Appender(t.Context())
			_, err := app.Append(0, series("plain"), base+3*partition, 1)
			require.NoError(t, err)
			require.NoError(t, app.Commit())
			own := t.TempDir()
			require.NoError(t, db.Snapshot(own, true))

			db = open(t, own)
			require.Len(t, db.Blocks(), 4)
			require.NoError(t, db.CleanTombstones())
			q, err := db.Querier(math.MinInt64, base+3*partition-1)
			require.NoError(t, err)
			defer q.Close()
			require.Equal(t, x.all(), dump(t, q))
		})
	}
}
