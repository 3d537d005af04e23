// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

var (
	counter     = labels.FromStrings("__name__", "counter")
	everything  = labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")
	secondsInMs = int64(1000)
)

// run returns a sample with value v every 15 seconds in [begin, end), given in seconds.
func run(begin, end int64, v float64) (out []chunks.Sample) {
	for t := begin; t < end; t += 15 {
		out = append(out, sample{t: t * secondsInMs, v: v})
	}
	return out
}

// fixture holds a bucket, its catalog, and the local samples of the series "counter".
type fixture struct {
	t       *testing.T
	bucket  *flakyBucket
	catalog bucket.Catalog
	local   []chunks.Sample
	samples *Samples
}

func newFixture(t *testing.T, kept int64, local []chunks.Sample) *fixture {
	kept *= secondsInMs
	f := &fixture{t: t, bucket: &flakyBucket{Bucket: objstore.NewInMemBucket()}, catalog: bucket.Catalog{Kept: kept, Cutoff: kept}, local: local}
	store, err := Open(Options{Bucket: f.bucket, Dir: t.TempDir(), Bytes: 16 << 20, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	f.samples = &Samples{SampleAndChunkQueryable: localStorage{f: f}, Store: store, Catalog: func() (bucket.Catalog, error) { return f.catalog, nil }}
	return f
}

type localStorage struct {
	storage.ChunkQueryable
	f *fixture
}

func (l localStorage) Querier(mint, maxt int64) (storage.Querier, error) {
	within := slices.DeleteFunc(slices.Clone(l.f.local), func(s chunks.Sample) bool { return s.T() < mint || s.T() > maxt })
	return &storage.MockQuerier{SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
		return &listSet{list: []storage.Series{storage.NewListSeries(counter, within)}, at: -1}
	}}, nil
}

// add uploads a block with the series "counter" and adds it to the catalog with the attributes of
// b.
func (f *fixture) add(b bucket.Block, samples []chunks.Sample) {
	f.upload(b, samples[0].T(), samples[len(samples)-1].T()+1, storage.NewListSeries(counter, samples))
}

// upload is like add for any series in [mint, maxt).
func (f *fixture) upload(b bucket.Block, mint, maxt int64, series ...storage.Series) {
	dir := filepath.Join(f.t.TempDir(), "block")
	m, err := blocks.Write(f.t.Context(), dir, tsdb.BlockMeta{MinTime: mint, MaxTime: maxt}, func() storage.SeriesSet {
		return &listSet{list: series, at: -1}
	})
	require.NoError(f.t, err)
	put, err := bucket.Upload(f.t.Context(), f.bucket, dir, bucket.Meta{BlockMeta: m}, m.MaxTime)
	require.NoError(f.t, err)
	b.ULID, b.MinTime, b.MaxTime = put.ULID, m.MinTime, m.MaxTime
	b.Sizes, err = put.Sizes(f.t.Context(), f.bucket)
	require.NoError(f.t, err)
	f.catalog.Blocks = append(f.catalog.Blocks, b)
}

// query returns the samples in [begin, end), given in seconds, and the number of warnings.
func (f *fixture) query(begin, end int64) (out []chunks.Sample, warnings int, err error) {
	q, err := f.samples.Querier(begin*secondsInMs, end*secondsInMs-1)
	require.NoError(f.t, err)
	defer q.Close()
	set := q.Select(f.t.Context(), true, nil, everything)
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			t, v := it.At()
			out = append(out, sample{t: t, v: v})
		}
		require.NoError(f.t, it.Err())
	}
	return out, len(set.Warnings()), set.Err()
}

func (f *fixture) requireSamples(begin, end int64, runs ...[]chunks.Sample) {
	f.t.Helper()
	var want []chunks.Sample
	for _, r := range runs {
		for _, s := range r {
			if begin*secondsInMs <= s.T() && s.T() < end*secondsInMs {
				want = append(want, s)
			}
		}
	}
	got, warnings, err := f.query(begin, end)
	require.NoError(f.t, err)
	require.Zero(f.t, warnings)
	require.Equal(f.t, want, got, "from %d to %d", begin, end)
}

// TestPrecedence checks that local samples hide only the blocks that were uploaded from them. In
// all other cases the first write wins.
func TestPrecedence(t *testing.T) {
	f := newFixture(t, 3000, run(3000, 6000, 1))
	f.add(bucket.Block{Owner: bucket.Own, Mirror: true, Index: 5}, run(1500, 4500, 1))
	// Must not be read.
	f.add(bucket.Block{Owner: bucket.Own, Mirror: true, Index: 6}, run(4500, 4600, math.Pi))
	f.requireSamples(0, 9000, run(1500, 6000, 1))
	f.add(bucket.Block{Owner: bucket.Own, Imported: true, Index: 7}, run(0, 7500, 2))
	f.add(bucket.Block{Owner: bucket.Foreign}, run(5400, 5700, 3))
	f.requireSamples(0, 9000, run(0, 1500, 2), run(1500, 5400, 1), run(5400, 5700, 3), run(5700, 6000, 1), run(6000, 7500, 2))
}

// TestPairIsDeduplicated checks that the second replica fills the gaps of the first, and that the
// choice of samples does not depend on the query range.
func TestPairIsDeduplicated(t *testing.T) {
	f := newFixture(t, 1e6, nil)
	f.add(bucket.Block{Owner: bucket.Foreign, Replica: "b"}, run(7, 9000, 2))
	f.add(bucket.Block{Owner: bucket.Adopted, Replica: "a"}, run(0, 3000, 1))
	f.add(bucket.Block{Owner: bucket.Foreign, Replica: "a"}, run(3300, 6000, 1))
	for begin := int64(0); begin < 9000; begin += 331 {
		for _, length := range []int64{1, 20, 400, 9000} {
			f.requireSamples(begin, begin+length, run(0, 3000, 1), run(3007, 3300, 2), run(3300, 6000, 1), run(6007, 9000, 2))
		}
	}
}

func TestBucketDown(t *testing.T) {
	for _, replica := range []string{"", "a"} {
		testBucketDown(t, replica)
	}
}

func testBucketDown(t *testing.T, replica string) {
	f := newFixture(t, 3000, run(3000, 6000, 1))
	f.add(bucket.Block{Owner: bucket.Foreign, Replica: replica}, run(7, 4000, 2))
	f.bucket.fail.Store(100)
	for _, store := range []*Store{f.samples.Store, nil} {
		f.samples.Store, f.samples.Exact = store, false
		got, warnings, err := f.query(3000, 6000)
		require.NoError(t, err)
		require.Equal(t, f.local, got)
		require.Equal(t, 1, warnings)

		_, _, err = f.query(2999, 6000)
		require.ErrorContains(t, err, "cannot be read from object storage")

		q, err := f.samples.Querier(math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		_, notes, err := q.LabelNames(t.Context(), nil)
		require.NoError(t, err)
		require.Len(t, notes, 1)
		require.NoError(t, q.Close())

		f.samples.Exact = true
		_, _, err = f.query(3000, 6000)
		require.ErrorContains(t, err, "cannot be read from object storage", "remote read cannot carry a warning")
	}
}
