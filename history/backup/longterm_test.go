// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// samples maps metric names to timestamps in minutes. Partition n starts at minute 120*n.
type samples map[string][]int64

const minute = 60_000

func (s samples) write(t *testing.T, partition int) string { return s.writeWith(t, partition, 0) }

// shifted is a sample whose value is higher by offset.
type shifted struct {
	chunks.Sample
	offset float64
}

func (s shifted) F() float64 { return s.Sample.F() + s.offset }

// writeWith writes a block in which each value is the timestamp plus offset.
func (s samples) writeWith(t *testing.T, partition int, offset float64) string {
	dir, start := filepath.Join(t.TempDir(), "block"), int64(partition)*compaction.Partition
	_, err := blocks.Write(t.Context(), dir, tsdb.BlockMeta{MinTime: start, MaxTime: start + compaction.Partition},
		func() storage.SeriesSet {
			var sets []storage.SeriesSet
			for name, times := range s {
				var list []chunks.Sample
				for _, at := range times {
					list = append(list, shifted{chunks.GenerateSamples(int(at*minute), 1)[0], offset})
				}
				sets = append(sets, &oneSeries{
					series: storage.NewListSeries(labels.FromStrings("__name__", name), list), SeriesSet: storage.EmptySeriesSet(),
				})
			}
			return storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
		})
	assert.NoError(t, err)
	return dir
}

// source is the cluster "a" with the label cluster="eu", at log index 100, and its bucket.
type source struct {
	*fakeCluster
	bucket objstore.Bucket
}

func newSource(t *testing.T, local ...samples) source {
	s := source{newCluster(t, "a", "eu", make([]string, len(local))...), objstore.NewInMemBucket()}
	s.content, s.Index = local, 100
	return s
}

func (s source) mirror(index uint64) *bucket.Origin {
	return &bucket.Origin{Version: bucket.OriginVersion, Cluster: "a", Index: index, Terms: s.Terms, Mirror: true, Time: int64(index)}
}

// upload stores a block in long-term storage. Without an origin, it looks like the block of a
// Thanos sidecar.
func (s source) upload(partition int, content samples, origin *bucket.Origin, extraLabels ...string) bucket.Block {
	return s.uploadDir(content.write(s.t, partition), origin, extraLabels...)
}

func (s source) uploadDir(dir string, origin *bucket.Origin, extraLabels ...string) bucket.Block {
	m := bucket.Meta{Thanos: bucket.Thanos{Labels: labels.FromStrings(append(extraLabels, "cluster", "eu")...).Map()}}
	m.Thanos.Extensions.Origin = origin
	var err error
	m.BlockMeta, err = blocks.ReadMeta(dir)
	require.NoError(s.t, err)
	require.NoError(s.t, m.Describe(dir))
	m.SetID(ulid.Make())
	require.NoError(s.t, bucket.Put(s.t.Context(), s.bucket, dir, &m))
	return bucket.Block{ULID: m.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime, Owner: bucket.Foreign}
}

// record writes the owner record of a cluster that ran from created to lastSeen.
func (s source) record(id string, created, lastSeen int64, deletes ...bucket.Mask) {
	text, err := json.Marshal(map[string]any{
		"version": 1, "created": created, "deletes": deletes, "origin": bucket.Origin{Cluster: id, Index: 200, Terms: s.Terms, Time: lastSeen},
	})
	require.NoError(s.t, err)
	put(s.t, s.bucket, fmt.Sprintf("deucalion/%016x-%s.json", bucket.ScopeOf(labels.FromMap(s.Labels)), id), string(text))
}

// deleted returns a mask that deletes a metric. The log index also serves as the time of the
// delete.
func deleted(metric string, index uint64) (m bucket.Mask) {
	m.Index, m.Time, m.Mint, m.Maxt = index, int64(index), math.MinInt64, math.MaxInt64
	m.Selectors = [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "__name__", metric)}}
	return m
}

func (s source) requireRestored(want samples, r Restore) Plan {
	s.t.Helper()
	return s.requireRestoredInto(newCluster(s.t, "new", "eu"), want, r)
}

func (s source) requireRestoredInto(target *fakeCluster, want samples, r Restore) (p Plan) {
	s.t.Helper()
	got := samples{}
	r.Planned = func(planned Plan) { p = planned }
	require.NoError(s.t, target.restore(s.bucket, r))
	for _, dir := range target.imported {
		require.NoError(s.t, withQuerier(dir, math.MinInt64, math.MaxInt64, func(q storage.Querier) error {
			set := q.Select(s.t.Context(), true, nil, everySeries)
			for set.Next() {
				name := set.At().Labels().Get("__name__")
				for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
					got[name] = append(got[name], it.AtT()/minute)
				}
			}
			return set.Err()
		}))
	}
	for times := range maps.Values(got) {
		slices.Sort(times)
	}
	require.Equal(s.t, want, got)
	return p
}

func TestRestoreMergesLongTermStorage(t *testing.T) {
	for _, format := range []string{"with catalog", "without catalog", "without terms"} {
		t.Run(format, func(t *testing.T) {
			// The retention has dropped the samples before minute 30, and "gone" has been deleted.
			s := newSource(t, samples{"m": {30, 40}}, samples{"m": {130}}, samples{"m": {250}})
			s.Terms = snapshot.Terms{{Index: 1, Term: 1}, {Index: 60, Term: 3}}
			rolledBack, imported := s.mirror(70), s.mirror(80)
			rolledBack.Terms, imported.Mirror, imported.Imported = snapshot.Terms{{Index: 1, Term: 1}, {Index: 60, Term: 2}}, false, true
			s.upload(0, samples{"m": {10, 20, 30, 40}, "gone": {35}}, s.mirror(50))
			s.upload(1, samples{"m": {130, 140}}, rolledBack)
			s.upload(1, samples{"imported": {150}}, imported)
			s.upload(1, samples{"foreign": {160}}, nil)
			if format == "with catalog" {
				s.LongTerm = &client.LongTerm{Kept: 25 * minute}
			}
			made := s.backUp(s.bucket)
			if format == "without terms" {
				made.Terms = nil
				require.NoError(t, NewRepository(s.bucket, "", quiet).writeManifest(t.Context(), made))
			}
			s.upload(2, samples{"m": {250, 260}}, s.mirror(150))
			want := samples{"m": {10, 20, 30, 40, 130, 140, 250, 260}, "imported": {150}, "foreign": {160}}
			s.requireRestored(want, Restore{})
			s.requireRestored(samples{"m": {10, 20, 30, 40, 130}}, Restore{Until: time.UnixMilli(135 * minute)})
		})
	}

	t.Run("blocks without an origin", func(t *testing.T) {
		s := newSource(t, samples{"m": {30}})
		dir := samples{"m": {10, 30}, "gone": {35}}.write(t, 0)
		m, err := blocks.ReadMeta(dir)
		require.NoError(t, err)
		_, err = bucket.Upload(t.Context(), s.bucket, dir,
			bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: s.Labels}}, m.MaxTime)
		require.NoError(t, err)
		s.backUp(s.bucket)
		s.requireRestored(samples{"m": {10, 30}}, Restore{})
	})

	t.Run("rollback after a backup without terms", func(t *testing.T) {
		s := newSource(t, samples{"m": {30}})
		s.Terms = nil
		later := s.mirror(50)
		later.Time = s.backUp(s.bucket).Time.UnixMilli() + 1
		s.upload(1, samples{"m": {130}}, later)
		s.requireRestored(samples{"m": {30, 130}}, Restore{})
	})
}

func TestRestoreDeduplicatesPairs(t *testing.T) {
	s := newSource(t, samples{"local": {1}})
	s.upload(0, samples{"m": {2, 4, 6, 14, 16}, "gone": {2}}, nil, "replica", "A")
	s.upload(0, samples{"m": {3, 5, 7, 9, 11, 13, 15}, "only_b": {3}}, nil, "replica", "B")
	s.record("a", 1, 300, deleted("gone", 90))
	want := samples{"m": {2, 4, 6, 9, 11, 13, 14, 16}, "only_b": {3}}
	s.requireRestored(want, Restore{})
	s.requireRestored(samples{"m": {2, 4, 6, 14, 16}}, Restore{Labels: labels.FromStrings("cluster", "eu", "replica", "A")})

	// Only a backup can show that the cluster queried blocks with other labels.
	adopted := s.upload(1, samples{"adopted": {130}}, nil, "server", "x")
	adopted.Owner = bucket.Adopted
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(s.bucket, Restore{}), `{cluster="eu", server="x"} were not restored`)
	s.requireRestored(want, Restore{Labels: labels.FromMap(s.Labels)})
	s.LongTerm = &client.LongTerm{Blocks: bucket.EncodeBlocks([]bucket.Block{adopted})}
	s.backUp(s.bucket)
	want["adopted"], want["local"] = []int64{130}, []int64{1}
	s.requireRestored(want, Restore{})

	require.NoError(t, s.bucket.Delete(t.Context(), adopted.ULID.String()+"/meta.json"))
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(s.bucket, Restore{}), adopted.ULID.String())
}

func TestRestoreAppliesDeletes(t *testing.T) {
	s := newSource(t, samples{"later": {1}})
	s.upload(1, samples{"own": {121}, "inherited": {122}, "later": {123}, "kept": {124}}, nil)
	s.upload(2, samples{"own": {241}}, s.mirror(150)) // This sample was written after the delete.
	s.record("earlier", 1, 20, deleted("inherited", 10))
	s.record("a", 30, 300, deleted("own", 90), deleted("later", 180))
	s.record("trial", 95, 200, deleted("kept", 96))
	s.record("new", 40, 1000) // The target ran alongside the source.
	require.Equal(t, 3, s.requireRestored(samples{"kept": {124}, "own": {241}}, Restore{}).Deletes)

	// The backup identifies the source, even if the trial has outlived it.
	s.record("trial", 95, 400, deleted("kept", 96))
	s.LongTerm = &client.LongTerm{Deletes: []bucket.Mask{deleted("own", 90)}, Inherited: []bucket.Mask{deleted("inherited", 10)}}
	s.backUp(s.bucket)
	s.requireRestored(samples{"kept": {124}, "own": {241}}, Restore{})

	var records []string
	require.NoError(t, s.bucket.Iter(t.Context(), "deucalion/", func(name string) error {
		records = append(records, name)
		return nil
	}))
	edit(t, s.bucket, records[0], truncate)
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(s.bucket, Restore{}), "invalid owner record "+records[0])
	for _, name := range records {
		require.NoError(t, s.bucket.Delete(t.Context(), name))
	}
	s.requireRestored(samples{"kept": {124}, "own": {241}, "later": {1, 123}}, Restore{})
}

func TestRestoreSkipsBlocksThatTheTargetServes(t *testing.T) {
	s := newSource(t)
	served := s.upload(0, samples{"m": {1}}, nil)
	s.upload(1, samples{"m": {121}}, nil)
	s.upload(2, samples{"m": {350}}, nil)
	target := newCluster(t, "new", "eu")
	target.LongTerm = &client.LongTerm{Blocks: bucket.EncodeBlocks([]bucket.Block{served})}
	age := time.Since(time.UnixMilli(250 * minute)).Truncate(time.Second)
	target.retention, target.Retention = age.String(), &client.Retention{Bucket: true, BucketRetention: age}
	var p Plan
	require.NoError(t, target.restore(s.bucket, Restore{Planned: func(got Plan) { p = got }}))
	require.Equal(t, []int{1, 1, 1}, []int{p.Served, p.Expired, p.BucketBlocks})
}
