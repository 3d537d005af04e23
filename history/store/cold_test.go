// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

var own = labels.FromStrings("cluster", "eu1")

const (
	span = int64(6 * 3600_000)
	step = int64(60_000)
)

// flakyBucket fails a pseudo-random share of its range requests.
type flakyBucket struct {
	objstore.Bucket
	fail  atomic.Int64 // percentage of requests that fail
	calls atomic.Uint64
}

func (f *flakyBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	if rand.New(rand.NewPCG(f.calls.Add(1), 0)).Int64N(100) < f.fail.Load() {
		return nil, errors.New("slow down")
	}
	return f.Bucket.GetRange(ctx, name, off, length)
}

type sample struct {
	t  int64
	v  float64
	fh *histogram.FloatHistogram
}

func (s sample) T() int64                      { return s.t }
func (sample) ST() int64                       { return 0 }
func (s sample) F() float64                    { return s.v }
func (sample) H() *histogram.Histogram         { return nil }
func (s sample) FH() *histogram.FloatHistogram { return s.fh }
func (s sample) Copy() chunks.Sample           { return s }
func (s sample) Type() chunkenc.ValueType {
	if s.fh != nil {
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

// fill uploads count blocks to a new bucket. It also opens the same blocks from local disk with
// TSDB, as the reference.
func fill(t *testing.T, count int) (f *flakyBucket, known bucket.Catalog, local storage.Queryable) {
	t.Helper()
	f = &flakyBucket{Bucket: objstore.NewInMemBucket()}
	var all []*tsdb.Block
	for i := range count {
		dir := filepath.Join(t.TempDir(), "block")
		m := tsdb.BlockMeta{MinTime: int64(i) * span, MaxTime: int64(i+1) * span}
		m, err := blocks.Write(t.Context(), dir, m, func() storage.SeriesSet {
			var list []storage.Series
			for n := range 100 {
				if (n+i)%7 == 0 {
					continue // leave each series out of some blocks
				}
				var samples []chunks.Sample
				for at := m.MinTime + int64(n)*17; at < m.MaxTime; at += step {
					x := sample{t: at, v: float64(at/1000*int64(n%5)) + float64(n)}
					if n%50 == 3 {
						x.fh = tsdbutil.GenerateTestFloatHistogram(at / step % 10)
					}
					samples = append(samples, x)
				}
				list = append(list, storage.NewListSeries(labels.FromStrings("__name__", "m", "n", fmt.Sprintf("%02d", n), "part", fmt.Sprint(i/2)), samples))
			}
			return &listSet{list: list, at: -1}
		})
		require.NoError(t, err)
		put, err := bucket.Upload(t.Context(), f, dir, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: own.Map()}}, m.MaxTime)
		require.NoError(t, err)
		sizes, err := put.Sizes(t.Context(), f)
		require.NoError(t, err)
		known.Blocks = append(known.Blocks, bucket.Block{ULID: put.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime, Sizes: sizes})
		b, err := tsdb.OpenBlock(slog.New(slog.DiscardHandler), dir, nil, nil)
		require.NoError(t, err)
		t.Cleanup(func() { _ = b.Close() })
		all = append(all, b)
	}
	return f, known, storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		var qs []storage.Querier
		for _, b := range all {
			if !b.OverlapsClosedInterval(mint, maxt) {
				continue
			}
			q, err := tsdb.NewBlockQuerier(b, mint, maxt)
			require.NoError(t, err)
			qs = append(qs, q)
		}
		return storage.NewMergeQuerier(qs, nil, storage.ChainedSeriesMerge), nil
	})
}

type listSet struct {
	list []storage.Series
	at   int
}

func (s *listSet) Next() bool         { s.at++; return s.at < len(s.list) }
func (s *listSet) At() storage.Series { return s.list[s.at] }
func (*listSet) Err() error           { return nil }

func (*listSet) Warnings() annotations.Annotations { return nil }

func openStore(t *testing.T, f *flakyBucket, dir string, bytes int64) *Store {
	t.Helper()
	s, err := Open(Options{
		Bucket: f, Dir: dir, Bytes: bytes, Logger: slog.New(slog.DiscardHandler),
		Registerer: prometheus.NewRegistry(),
	})
	require.NoError(t, err)
	return s
}

// dump runs random label and series queries and returns their results as text.
func dump(q storage.Querier, rng *rand.Rand) (out []string, err error) {
	defer q.Close()
	ms := []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "n", fmt.Sprintf("%d.", rng.IntN(4)))}
	stride := rng.Int64N(4) * 3600_000
	values, _, err := q.LabelValues(context.Background(), "part", nil, ms...)
	if err != nil {
		return nil, err
	}
	all, _, err := q.LabelNames(context.Background(), nil)
	if err != nil {
		return nil, err
	}
	out = append(out, fmt.Sprint(values, all))
	set := q.Select(context.Background(), true, nil, ms...)
	var it chunkenc.Iterator
	for set.Next() {
		it = set.At().Iterator(it)
		line := set.At().Labels().String()
		for vt := it.Next(); vt != chunkenc.ValNone; {
			if vt == chunkenc.ValFloat {
				line += fmt.Sprint(it.At())
			} else {
				at, h := it.AtFloatHistogram(nil)
				line += fmt.Sprint(at, h.Sum)
			}
			if stride > 0 {
				vt = it.Seek(it.AtT() + stride)
			} else {
				vt = it.Next()
			}
		}
		if err := it.Err(); err != nil {
			return nil, err
		}
		out = append(out, line)
	}
	return out, set.Err()
}

// TestResultsMatchTSDB compares query results with those of TSDB on local files: with a cold and a
// warm cache, after a restart with the bucket down, and with corrupt index headers. When requests
// fail, a query must either fail or return the right result.
func TestResultsMatchTSDB(t *testing.T) {
	const count = 8
	f, known, local := fill(t, count)
	dir := t.TempDir()
	s := openStore(t, f, dir, 1<<30)
	right, failed := 0, 0
	same := func(seed uint64, mayFail bool) {
		t.Helper()
		rng := rand.New(rand.NewPCG(seed, 1))
		mint := rng.Int64N(count * span)
		maxt := mint + rng.Int64N(count*span)
		q, err := local.Querier(mint, maxt)
		require.NoError(t, err)
		want, err := dump(q, rand.New(rand.NewPCG(seed, 2)))
		require.NoError(t, err)
		got, err := dump(s.Querier(known, mint, maxt, true), rand.New(rand.NewPCG(seed, 2)))
		if err != nil && mayFail {
			require.ErrorContains(t, err, "cannot be read from object storage")
			failed++
			return
		}
		require.NoError(t, err)
		require.Equal(t, want, got, "seed %d", seed)
		right++
	}
	for seed := range uint64(20) {
		same(seed, false)
	}
	require.NoError(t, s.Close())

	f.fail.Store(100)
	s = openStore(t, f, dir, 1<<30)
	same(3, false)
	require.NoError(t, s.Close())

	f.fail.Store(0)
	headers, err := filepath.Glob(filepath.Join(dir, "headers", "*"))
	require.NoError(t, err)
	require.Len(t, headers, count)
	for _, name := range headers {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		text[20] ^= 1
		require.NoError(t, os.WriteFile(name, text, 0o666))
	}
	s = openStore(t, f, dir, 1<<30)
	same(3, false)
	require.NoError(t, s.Close())

	right, failed = 0, 0
	f.fail.Store(3)
	for seed := range uint64(30) {
		s = openStore(t, f, t.TempDir(), 8<<20)
		same(seed, true)
		require.NoError(t, s.Close())
	}
	require.NotZero(t, right)
	require.NotZero(t, failed)
}
