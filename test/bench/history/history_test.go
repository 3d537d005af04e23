// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// TestBucket checks that the generated bucket covers a whole year and is readable by an S3 client.
func TestBucket(t *testing.T) {
	o := Options{Dir: t.TempDir(), Series: 40, Interval: 6 * time.Hour, Out: io.Discard}
	buckets := filepath.Join(o.Dir, "buckets")
	end, name, err := prepare(t.Context(), o, buckets)
	require.NoError(t, err)
	again, same, err := prepare(t.Context(), o, buckets)
	require.NoError(t, err)
	require.Equal(t, []any{end, name}, []any{again, same}, "the bucket must be reused")

	addr, stop, err := serve(buckets, 0)
	require.NoError(t, err)
	defer func() { _ = stop() }()
	b, err := bucket.Open(objstore(name, addr))
	require.NoError(t, err)
	blocks, err := bucket.List(t.Context(), b, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	covered := time.Duration(0)
	for _, m := range blocks {
		require.EqualValues(t, 40, m.Stats.NumSeries)
		covered += time.Duration(m.MaxTime-m.MinTime) * time.Millisecond
	}
	require.GreaterOrEqual(t, covered, year)

	index := filepath.Join(blocks[0].ULID.String(), bucket.IndexFile)
	r, err := b.GetRange(t.Context(), index, 100, 50)
	require.NoError(t, err)
	defer r.Close()
	part, err := io.ReadAll(r)
	require.NoError(t, err)
	whole, err := os.ReadFile(filepath.Join(buckets, name, index))
	require.NoError(t, err)
	require.Equal(t, whole[100:150], part)
}
