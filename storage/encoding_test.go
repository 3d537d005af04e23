// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// Blocks from a newer Prometheus, which have start timestamps and new float and histogram
// encodings, can be imported.
func TestImportNewerEncodings(t *testing.T) {
	o := tsdb.DefaultOptions()
	o.FloatChunkEncoding, o.EnableSTStorage = chunkenc.EncXOR2, true
	dir := t.TempDir()
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	const samples = 200
	add := func(name string, of func(i int64) (float64, *histogram.Histogram, *histogram.FloatHistogram)) {
		app := db.AppenderV2(t.Context())
		for i := range int64(samples) {
			v, h, fh := of(i)
			_, err := app.Append(0, series(name), 1000, 10_000+i*15_000, v, h, fh, promstorage.AppendV2Options{})
			require.NoError(t, err)
		}
		require.NoError(t, app.Commit())
	}
	add("float", func(i int64) (float64, *histogram.Histogram, *histogram.FloatHistogram) {
		return float64(i) / 3, nil, nil
	})
	add("ints", func(i int64) (float64, *histogram.Histogram, *histogram.FloatHistogram) {
		return 0, tsdbutil.GenerateTestHistogram(i), nil
	})
	add("floats", func(i int64) (float64, *histogram.Histogram, *histogram.FloatHistogram) {
		return 0, nil, tsdbutil.GenerateTestFloatHistogram(i)
	})
	require.NoError(t, db.CompactHead(tsdb.NewRangeHead(db.Head(), 0, math.MaxInt64/4)))
	found, err := filepath.Glob(filepath.Join(dir, "01*"))
	require.NoError(t, err)
	require.Len(t, found, 1)
	encodings := func(dir string) map[chunkenc.Encoding]bool {
		out := map[chunkenc.Encoding]bool{}
		require.NoError(t, withBlock(dir, func(b *blockfile.Block) error {
			return eachSeries(b, func(x blockSeries) error {
				for _, m := range x.chunks {
					c, err := x.open(m)
					if err != nil {
						return err
					}
					out[c.Encoding()] = true
				}
				return nil
			})
		}))
		return out
	}
	require.True(t, encodings(found[0])[chunkenc.EncXOR2])
	histograms := writeStartTimestampBlock(t, samples)
	require.Equal(t, map[chunkenc.Encoding]bool{chunkenc.EncHistogramST: true, chunkenc.EncFloatHistogramST: true}, encodings(histograms))

	// All combinations of trusted and source block.
	for i := range 4 {
		trusted := i%2 == 1
		src, dst := filepath.Join(t.TempDir(), "src"), t.TempDir()
		want := 3 * samples
		require.NoError(t, os.CopyFS(src, os.DirFS(found[0])))
		if i > 1 {
			require.NoError(t, os.RemoveAll(src))
			require.NoError(t, os.CopyFS(src, os.DirFS(histograms)))
			want = 2 * samples
		}
		x := openStore(t, Options{Manual: true})
		p, err := x.PrepareImport(t.Context(), src, dst, math.MaxInt64, trusted)
		require.NoError(t, err)
		require.EqualValues(t, want, p.Samples)
		require.NoError(t, withBlock(filepath.Join(dst, p.ULID.String()), func(b *blockfile.Block) error {
			return eachSeries(b, func(x blockSeries) error {
				c, err := x.open(x.chunks[0])
				if err != nil {
					return err
				}
				it := c.Iterator(nil)
				for it.Next() != chunkenc.ValNone {
					require.Equal(t, !querier.IsCompatibleEncoding(c.Encoding()), it.AtST() == 1000)
				}
				return it.Err()
			})
		}))
		names, err := os.ReadDir(dst)
		require.NoError(t, err)
		require.Len(t, names, 1)
	}
	require.NoError(t, db.Close())
}

// writeStartTimestampBlock writes a block of histograms with start timestamps by hand, because TSDB
// does not write those yet.
func writeStartTimestampBlock(t *testing.T, samples int64) string {
	dir := filepath.Join(t.TempDir(), "block")
	cw, err := chunks.NewWriter(filepath.Join(dir, "chunks"))
	require.NoError(t, err)
	iw, err := index.NewWriter(t.Context(), filepath.Join(dir, "index"))
	require.NoError(t, err)
	for _, s := range []string{"__name__", "floats", "ints"} {
		require.NoError(t, iw.AddSymbol(s))
	}
	for ref, kind := range []chunkenc.ValueType{chunkenc.ValFloatHistogram, chunkenc.ValHistogram} {
		c, err := kind.NewChunk(false, true)
		require.NoError(t, err)
		app, err := c.Appender()
		require.NoError(t, err)
		for i := range samples {
			var next chunkenc.Chunk
			if kind == chunkenc.ValHistogram {
				next, _, app, err = app.AppendHistogram(nil, 1000, 10_000+i*15_000, tsdbutil.GenerateTestHistogram(i), false)
			} else {
				next, _, app, err = app.AppendFloatHistogram(nil, 1000, 10_000+i*15_000, tsdbutil.GenerateTestFloatHistogram(i), false)
			}
			require.NoError(t, err)
			require.Nil(t, next)
		}
		m := chunks.Meta{Chunk: c, MinTime: 10_000, MaxTime: 10_000 + (samples-1)*15_000}
		ms := []chunks.Meta{m}
		require.NoError(t, cw.WriteChunks(ms...))
		require.NoError(t, iw.AddSeries(promstorage.SeriesRef(ref), labels.FromStrings("__name__", []string{"floats", "ints"}[ref]), ms...))
	}
	require.NoError(t, cw.Close())
	require.NoError(t, iw.Close())
	require.NoError(t, blocks.WriteMeta(dir, tsdb.BlockMeta{
		Version: 1, ULID: ulid.Make(), MinTime: 10_000, MaxTime: 10_000 + samples*15_000, Stats: tsdb.BlockStats{NumSeries: 2, NumSamples: uint64(2 * samples)},
	}))
	return dir
}

// Flushes and compactions both write floats in the currently configured encoding.
func TestFloatEncoding(t *testing.T) {
	x := openManual(t)
	of := func() (out []chunkenc.Encoding) {
		for _, b := range x.blocks {
			require.NoError(t, eachSeries(b.Block.Block, func(s blockSeries) error {
				c, err := s.open(s.chunks[0])
				out = append(out, c.Encoding())
				return err
			}))
		}
		return out
	}
	for i, e := range []chunkenc.Encoding{chunkenc.EncXOR2, chunkenc.EncXOR} {
		x.SetFloatEncoding(e)
		x.add("a", int64(i), 1)
		x.Freeze()
		_, err := x.FlushOne()
		require.NoError(t, err)
	}
	require.ElementsMatch(t, []chunkenc.Encoding{chunkenc.EncXOR2, chunkenc.EncXOR}, of())
	require.NoError(t, x.compact(x.blocks[:2]))
	require.Equal(t, []chunkenc.Encoding{chunkenc.EncXOR}, of())
}
