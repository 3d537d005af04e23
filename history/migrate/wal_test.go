// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// Blocks converted from a write-ahead log keep start timestamps if Prometheus stored them.
// Otherwise they use the XOR encoding, which every version of Prometheus can read.
func TestReadHeadEncodings(t *testing.T) {
	for want, starts := range map[chunkenc.Encoding]bool{chunkenc.EncXOR: false, chunkenc.EncXOR2: true} {
		dir := t.TempDir()
		o := tsdb.DefaultOptions()
		o.OutOfOrderTimeWindow = time.Hour.Milliseconds()
		if o.EnableSTStorage = starts; starts {
			o.FloatChunkEncoding = chunkenc.EncXOR2
		}
		db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
		require.NoError(t, err)
		for _, minute := range []int64{1, 2, 4, 5, 3} { // The last sample is out of order.
			a := db.AppenderV2(t.Context())
			_, err := a.Append(0, labels.FromStrings("__name__", "m"), 7, minute*60_000, float64(minute), nil, nil,
				storage.AppendV2Options{})
			require.NoError(t, err)
			require.NoError(t, a.Commit())
		}
		require.NoError(t, db.Close())

		head, err := ReplayHead(t.Context(), dir, filepath.Join(dir, "work"))
		made := head.Blocks
		require.NoError(t, err)
		samples := 0
		for _, block := range made {
			for _, c := range chunksOf(t, block) {
				require.Equal(t, want, c.Encoding())
				for it := c.Iterator(nil); it.Next() != chunkenc.ValNone; samples++ {
					require.Equal(t, starts, it.AtST() == 7)
				}
			}
		}
		require.Equal(t, 5, samples)
	}
}

func chunksOf(t *testing.T, dir string) (out []chunkenc.Chunk) {
	t.Helper()
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	ir, err := b.Index()
	require.NoError(t, err)
	defer ir.Close()
	cr, err := b.Chunks()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cr.Close()) })
	name, value := index.AllPostingsKey()
	all, err := ir.Postings(t.Context(), name, value)
	require.NoError(t, err)
	var metas []chunks.Meta
	for all.Next() {
		require.NoError(t, ir.Series(all.At(), &labels.ScratchBuilder{}, &metas))
		for _, m := range metas {
			c, _, err := cr.ChunkOrIterable(m)
			require.NoError(t, err)
			out = append(out, c)
		}
	}
	return out
}

// writeLogs writes n in-order samples and one out-of-order sample to the logs of a TSDB in dir.
func writeLogs(t *testing.T, dir string, n int64) {
	t.Helper()
	o := tsdb.DefaultOptions()
	o.OutOfOrderTimeWindow = time.Hour.Milliseconds()
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	for i := range n + 1 {
		a := db.Appender(t.Context())
		_, err := a.Append(0, labels.FromStrings("__name__", "m"), (i+1)%(n+1)*1000, 1)
		require.NoError(t, err)
		require.NoError(t, a.Commit())
	}
	require.NoError(t, db.Close())
}

func replay(t *testing.T, dir string) (samples uint64, corruption error) {
	t.Helper()
	head, err := ReplayHead(t.Context(), dir, t.TempDir())
	require.NoError(t, err)
	for _, block := range head.Blocks {
		s, err := blockfile.CountSamples(t.Context(), block, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		samples += s.Samples
	}
	return samples, head.Corruption
}

// replaceWithSymlink moves name to another directory, and leaves a relative symbolic link in its
// place.
func replaceWithSymlink(t *testing.T, name string) (target string) {
	t.Helper()
	target = filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(name, target))
	parent, err := filepath.EvalSymlinks(filepath.Dir(name))
	require.NoError(t, err)
	relative, err := filepath.Rel(parent, target)
	require.NoError(t, err)
	require.NoError(t, os.Symlink(relative, name))
	return target
}

func TestReplayHeadFollowsLinks(t *testing.T) {
	dir := t.TempDir()
	writeLogs(t, dir, 300)
	mark := Scan(dir).head
	for _, name := range []string{"wal", "wal/00000000", "wbl", "chunks_head"} {
		replaceWithSymlink(t, filepath.Join(dir, name))
	}
	require.Equal(t, mark, Scan(dir).head)
	samples, corruption := replay(t, dir)
	require.NoError(t, corruption)
	require.EqualValues(t, 301, samples)
	require.Equal(t, mark, Scan(dir).head, "the replay must not add a segment to the original")
}

func TestReplayHeadReportsCorruption(t *testing.T) {
	dir := t.TempDir()
	writeLogs(t, dir, 100)
	segment := filepath.Join(dir, "wal", "00000000")
	text, err := os.ReadFile(segment)
	require.NoError(t, err)
	text[1000] ^= 0xff
	require.NoError(t, os.WriteFile(segment, text, 0o666))

	head, err := ReplayHead(t.Context(), dir, t.TempDir())
	require.NoError(t, err)
	require.ErrorIs(t, head.Corruption, ErrCorruptWAL)
	require.ErrorContains(t, head.Corruption, "wal/00000000")
	require.Len(t, head.Blocks, 2, "expected one block for the intact start of the log and one for the out-of-order sample")
	after, err := os.ReadFile(segment)
	require.NoError(t, err)
	require.Equal(t, text, after, "the original must not be repaired")
}

func TestScanReportsUnreadableData(t *testing.T) {
	dir := t.TempDir()
	const linked, dangling, partial, empty = "01ARZ3NDEKTSV4RRFFQ69G5FA0", "01ARZ3NDEKTSV4RRFFQ69G5FA1", "01ARZ3NDEKTSV4RRFFQ69G5FA2", "01ARZ3NDEKTSV4RRFFQ69G5FA3"
	for _, name := range []string{
		linked + "/meta.json", dangling + "/meta.json", partial + "/index", linked + ".tmp-for-creation/index", "wal/00000000",
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o666))
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, empty), 0o777))
	replaceWithSymlink(t, filepath.Join(dir, linked))
	require.NoError(t, os.RemoveAll(replaceWithSymlink(t, filepath.Join(dir, dangling))))
	require.NoError(t, os.RemoveAll(replaceWithSymlink(t, filepath.Join(dir, "wal"))))

	d := Scan(dir)
	require.Equal(t, []string{filepath.Join(dir, linked)}, d.Blocks)
	require.Len(t, d.Unreadable, 3)
	for i, want := range []string{dangling + " is a symbolic link", partial + ": meta.json is missing", "wal is a symbolic link"} {
		require.ErrorContains(t, d.Unreadable[i], want)
	}
}

func TestReplayHeadAppliesDeletes(t *testing.T) {
	// The samples are at the seconds 0 to 100, and the first one is out of order.
	for name, c := range map[string]struct {
		deletes [][2]int64
		want    uint64
	}{
		"the later of two reaches the end": {[][2]int64{{10_000, 19_000}, {91_000, math.MaxInt64}}, 81},
		"all samples in order":             {[][2]int64{{1_000, math.MaxInt64}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeLogs(t, dir, 100)
			inPrometheus(t, dir, func(db *tsdb.DB) {
				for _, d := range c.deletes {
					require.NoError(t, db.Delete(t.Context(), d[0], d[1], labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")))
				}
			})
			samples, corruption := replay(t, dir)
			require.NoError(t, corruption)
			require.Equal(t, c.want, samples)
		})
	}
	t.Run("a sample out of order", func(t *testing.T) {
		dir := t.TempDir()
		writeLogs(t, dir, 100)
		inPrometheus(t, dir, func(db *tsdb.DB) {
			a := db.Appender(t.Context())
			_, err := a.Append(0, labels.FromStrings("__name__", "m"), 50_500, 1)
			require.NoError(t, err)
			require.NoError(t, a.Commit())
			require.NoError(t, db.Delete(t.Context(), 50_000, 51_000, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")))
		})
		samples, _ := replay(t, dir)
		require.EqualValues(t, 99, samples)
	})
}

func inPrometheus(t *testing.T, dir string, f func(*tsdb.DB)) {
	t.Helper()
	o := tsdb.DefaultOptions()
	o.OutOfOrderTimeWindow = time.Hour.Milliseconds()
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	f(db)
	require.NoError(t, db.Close())
}
