// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

// bucketTarget returns a cluster whose catalog lists the given blocks.
func bucketTarget(t *testing.T, retention string, listed ...bucket.Block) *fakeCluster {
	c := newCluster(t, "new", "eu")
	c.retention, c.Retention = retention, &client.Retention{Cutoff: math.MinInt64, Bucket: true}
	c.LongTerm = &client.LongTerm{Blocks: bucket.EncodeBlocks(listed)}
	return c
}

func TestRestoreSkipsOnlyServedSamples(t *testing.T) {
	all := samples{"billing": {1, 2}, "web": {1}}
	for name, c := range map[string]struct {
		served  samples
		imports int
	}{
		"same":                  {all, 0},
		"compacted with others": {samples{"a": {1}, "billing": {1, 2, 3}, "web": {1}}, 0},
		"series removed":        {samples{"web": {1}}, 1},
		"same count":            {samples{"billing": {1, 3}, "web": {1}}, 1},
		"new bucket":            {nil, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, target := newSource(t, all), bucketTarget(t, "1d")
			s.backUp(s.bucket)
			if c.served != nil {
				target = bucketTarget(t, "1d", s.upload(0, c.served, s.mirror(150)))
				target.inBucket = []string{c.served.write(t, 0)}
			}
			var result Result
			for range 2 {
				require.NoError(t, target.restore(s.bucket, Restore{Finished: func(r Result) { result = r }}))
				require.Len(t, target.imported, c.imports)
			}
			require.Equal(t, Result{Identical: 1}, result)
		})
	}
}

func TestRestoreTrustsOnlyUnmaskedBlocks(t *testing.T) {
	for _, retention := range []string{"1d", "1GiB", "200y or 1GiB"} {
		s := newSource(t)
		x := s.upload(0, samples{"m": {1}}, nil)
		target := bucketTarget(t, retention, x)
		require.NoError(t, target.restore(s.bucket, Restore{}))
		require.Empty(t, target.imported)

		masked, inherited := bucketTarget(t, retention, x), bucketTarget(t, retention, x)
		masked.LongTerm.Deletes, inherited.LongTerm.Inherited = []bucket.Mask{deleted("m", 5)}, []bucket.Mask{deleted("m", 5)}
		require.NoError(t, masked.restore(s.bucket, Restore{}))
		require.Empty(t, masked.imported, "the restore must not undo the target's own delete")
		x.Health = bucket.Corrupt
		for _, target := range []*fakeCluster{masked, inherited, bucketTarget(t, retention, x)} {
			require.NoError(t, target.restore(s.bucket, Restore{IgnoreLaterDeletes: target == masked}))
			require.Equal(t, "m", target.restored())
		}
	}
}

func TestRestoreKeepsThePrecedenceOfServedBlocks(t *testing.T) {
	s, first := newSource(t), samples{"m": {1}}
	imported := s.mirror(80)
	imported.Mirror, imported.Imported = false, true
	s.uploadDir(samples{"m": {1, 2}}.writeWith(t, 0, 0.5), imported)
	target := bucketTarget(t, "1d", s.upload(0, first, nil))
	target.inBucket = []string{first.write(t, 0)}
	require.NoError(t, target.restore(s.bucket, Restore{}))

	require.Len(t, target.imported, 1)
	var values []float64
	require.NoError(t, withQuerier(target.imported[0], math.MinInt64, math.MaxInt64, func(q storage.Querier) error {
		set := q.Select(t.Context(), true, nil, everySeries)
		for set.Next() {
			for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
				_, v := it.At()
				values = append(values, v)
			}
		}
		return set.Err()
	}))
	require.Equal(t, []float64{minute, 2*minute + 0.5}, values)
}

// The last upload before the backup ends within the backup's first block.
func TestRestoreBesideTheOldBucketReadsNoUpload(t *testing.T) {
	s := newSource(t, samples{"m": {30}})
	upload := s.upload(0, samples{"m": {10, 30}}, s.mirror(50))
	s.LongTerm = &client.LongTerm{Kept: 25 * minute}
	s.backUp(s.bucket)
	edit(t, s.bucket, upload.ULID.String()+"/index", flipBit)
	target := bucketTarget(t, "1d", upload)
	require.NoError(t, target.restore(s.bucket, Restore{}))
	require.Equal(t, "m", target.restored())
}

func TestRestoreReportsExclusions(t *testing.T) {
	s := newSource(t, samples{"a": {1}}, samples{"b": {121, 200}})
	s.backUp(s.bucket)
	byAge, bySize := bucketTarget(t, "1d"), bucketTarget(t, "1GiB")
	cutoff := time.UnixMilli(150 * minute)
	byAge.Retention.BucketRetention, bySize.Retention = time.Since(cutoff), &client.Retention{Cutoff: cutoff.UnixMilli()}
	for _, target := range []*fakeCluster{byAge, bySize} {
		var result Result
		require.NoError(t, target.restore(s.bucket, Restore{AcceptSizeLimit: target == bySize, Finished: func(r Result) { result = r }}))
		require.Equal(t, "b", target.restored())
		require.WithinDuration(t, cutoff, result.ExpiredBefore, time.Minute)
		require.EqualValues(t, 2, result.Expired)
	}
}

func TestRestoreReadsBlocksRewrittenAfterTheBackup(t *testing.T) {
	s := newSource(t)
	original := s.upload(0, samples{"expired": {1}, "deleted": {2}, "kept": {3}}, s.mirror(50))
	s.LongTerm = &client.LongTerm{Kept: 500 * minute, Blocks: bucket.EncodeBlocks([]bucket.Block{original})}
	s.backUp(s.bucket)
	s.record("a", 1, 300, deleted("deleted", 120))
	s.upload(0, samples{"kept": {3}}, s.mirror(150))
	put(t, s.bucket, original.ULID.String()+"/deletion-mark.json", "{}")
	var result Result
	r := Restore{Finished: func(r Result) { result = r }}
	s.requireRestored(samples{"expired": {1}, "kept": {3}}, r)
	require.Empty(t, result.Unchecked)

	require.NoError(t, s.bucket.Delete(t.Context(), original.ULID.String()+"/index"))
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(s.bucket, r), "possibly missing")
	r.AcceptGaps = true
	s.requireRestored(samples{"kept": {3}}, r)
	require.Len(t, result.Unchecked, 1)
}

func TestSameValue(t *testing.T) {
	float := func(v float64) chunkenc.Chunk {
		c := chunkenc.NewXORChunk()
		a, _ := c.Appender()
		a.Append(0, 1, v)
		return c
	}
	hist := func(sum float64, buckets ...float64) chunkenc.Chunk {
		c := chunkenc.NewFloatHistogramChunk()
		a, _ := c.Appender()
		_, _, _, err := a.AppendFloatHistogram(nil, 0, 1, &histogram.FloatHistogram{
			Count: 1, Sum: sum, PositiveSpans: []histogram.Span{{Length: uint32(len(buckets))}}, PositiveBuckets: buckets,
		}, false)
		require.NoError(t, err)
		return c
	}
	same := func(a, b chunkenc.Chunk) bool {
		x, y := a.Iterator(nil), b.Iterator(nil)
		return sameValue(x, y, x.Next(), y.Next())
	}
	stale := math.Float64frombits(value.StaleNaN)
	require.True(t, same(float(math.NaN()), float(math.NaN())))
	require.True(t, same(float(stale), hist(stale)))
	require.True(t, same(hist(1, 1), hist(1, 1, 0)))
	require.False(t, same(hist(1, 1), hist(1, 0, 1)))
	require.False(t, same(float(1), float(2)))
	require.False(t, same(float(1), hist(1, 1)))
}

func TestRestoreCountsLaterAndOversizeSamples(t *testing.T) {
	s := newSource(t, samples{"m": {1, 2}}, samples{"m": {121, 140, 200}}, samples{"m": {241, 242, 243}})
	s.backUp(s.bucket)
	target := newCluster(t, "new", "eu")
	target.retention, target.Retention, target.report.ExpectedCutoff = "1GiB", &client.Retention{}, 130*minute
	identical := 0
	flags := Restore{Until: time.UnixMilli(150 * minute), Finished: func(r Result) {
		require.Equal(t, Result{Identical: identical, AfterUntil: 4, SizeLimit: true, OverSize: 3, OverSizeBefore: time.UnixMilli(130 * minute)}, r)
	}}
	require.ErrorContains(t, target.restore(s.bucket, flags), "raise --storage.tsdb.retention.size")
	flags.AcceptGaps, identical = true, 1
	require.ErrorContains(t, target.restore(s.bucket, flags), "--accept-size-limit")
	flags.AcceptSizeLimit = true
	require.NoError(t, target.restore(s.bucket, flags))
}
