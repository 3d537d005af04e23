// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/bucket"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestTombstones writes a Prometheus data directory with random tombstones, and compares every
// reader with a model.
func TestTombstones(t *testing.T) {
	runs := 20
	if testing.Short() {
		runs = 3
	}
	for _, seed := range testseed.List(t, runs) {
		for _, c := range []struct {
			name string
			play func(*tombstoneRun)
		}{
			{"import", (*tombstoneRun).importAndBackUp},
			{"migration", (*tombstoneRun).migrate},
			{"upload", (*tombstoneRun).migrateToBucket},
		} {
			t.Run(fmt.Sprintf("seed=%d/%s", seed, c.name), func(t *testing.T) {
				inWorld(t, seed, 0, func(w *world) {
					r := &tombstoneRun{world: w, random: rand.New(rand.NewPCG(seed, 0)), model: sampleModel{}}
					r.writeDirectory()
					w.config = "global: {external_labels: {cluster: sim}}"
					defer w.stopAll()
					c.play(r)
				})
			})
		}
	}
}

const tombstoneSeries = 5

var tombstoneMetric = labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")

func tombstoneLabels(i int) labels.Labels {
	return labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
}

// sampleModel holds the samples of each series, by its number and in time order.
type sampleModel map[int][]sample

func (m sampleModel) delete(series int, x tombstones.Interval) {
	m[series] = slices.DeleteFunc(m[series], func(s sample) bool { return x.InBounds(s.t) })
}

// within returns the series that have samples in x, in the form of samplesOf.
func (m sampleModel) within(x tombstones.Interval) map[string][]sample {
	out := map[string][]sample{}
	for i, row := range m {
		key := tombstoneLabels(i).String()
		for _, s := range row {
			if x.InBounds(s.t) {
				out[key] = append(out[key], s)
			}
		}
	}
	return out
}

func (m sampleModel) series() (all []storage.Series) {
	for _, i := range slices.Sorted(maps.Keys(m)) {
		all = append(all, storage.NewListSeries(tombstoneLabels(i), chunkSamples(m[i])))
	}
	return all
}

type tombstoneRun struct {
	*world
	random *rand.Rand
	source string      // The Prometheus data directory.
	model  sampleModel // The samples that are not deleted.
	edges  []int64     // The first and last timestamps of the series, chunks and tombstones.
}

// randomSamples returns series that begin and end at random, but the first one spans the whole time.
func (r *tombstoneRun) randomSamples(from, to int64) (m sampleModel, edges []int64) {
	const samplesPerChunk = 120
	m = sampleModel{}
	for i := range tombstoneSeries {
		first, last := from, to-1
		if i > 0 {
			first, last = first+r.random.Int64N((to-from)/3), last-r.random.Int64N((to-from)/3)
		}
		step := 1 + (last-first)/(1+r.random.Int64N(3*samplesPerChunk))
		for t := first; t < last; t += step {
			if len(m[i])%samplesPerChunk == 0 {
				edges = append(edges, t)
			}
			m[i] = append(m[i], sample{t, float64(r.random.IntN(1000))})
		}
		m[i], edges = append(m[i], sample{last, 1}), append(edges, last)
	}
	return m, edges
}

// randomInterval returns an interval whose ends are often open, or at or next to one of the edges.
func (r *tombstoneRun) randomInterval(edges []int64) tombstones.Interval {
	mint, maxt := slices.Min(edges), slices.Max(edges)
	at := mint + r.random.Int64N(maxt-mint+1)
	if r.random.IntN(2) == 0 {
		at = pick(r.random, edges...) + r.random.Int64N(3) - 1
	}
	length := r.random.Int64N((maxt - mint) / 6)
	switch r.random.IntN(8) {
	case 0:
		return tombstones.Interval{Mint: math.MinInt64, Maxt: mint + length}
	case 1:
		return tombstones.Interval{Mint: maxt - length, Maxt: math.MaxInt64}
	case 2:
		return tombstones.Interval{Mint: maxt - length, Maxt: maxt}
	case 3:
		return tombstones.Interval{Mint: at, Maxt: at}
	case 4, 5:
		return tombstones.Interval{Mint: at - length, Maxt: at}
	}
	return tombstones.Interval{Mint: at, Maxt: at + length}
}

// randomDeletes returns intervals sorted by their start, the order in which TSDB can add them.
func (r *tombstoneRun) randomDeletes(edges []int64) (all tombstones.Intervals) {
	for range r.random.IntN(6) {
		all = append(all, r.randomInterval(edges))
	}
	slices.SortFunc(all, func(a, b tombstones.Interval) int { return cmp.Compare(a.Mint, b.Mint) })
	return all
}

// writeDirectory writes consecutive blocks, one of which is wholly deleted, and a write-ahead log.
func (r *tombstoneRun) writeDirectory() {
	r.source = filepath.Join(r.dir, "prometheus")
	const count = 5
	from, headStart, emptied := ago(2*day), ago(2*time.Hour), r.random.IntN(count)
	span := (headStart - from) / count
	for i := range int64(count) {
		r.writeBlock(from+i*span, from+(i+1)*span, i == int64(emptied))
	}
	r.writeLog(headStart, ago(time.Hour+time.Minute))
}

func (r *tombstoneRun) writeBlock(from, to int64, deleteAll bool) {
	logger := slog.New(slog.DiscardHandler)
	m, edges := r.randomSamples(from, to)
	meta := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: from, MaxTime: to}
	dir := filepath.Join(r.source, meta.ULID.String())
	_, err := blocks.Write(r.Context(), dir, meta, func() storage.SeriesSet { return &listedSeries{rest: m.series()} })
	require.NoError(r, err)
	b, err := tsdb.OpenBlock(logger, dir, nil, nil)
	require.NoError(r, err)
	index, err := b.Index()
	require.NoError(r, err)
	stones := tombstones.NewMemTombstones()
	for i := range tombstoneSeries {
		p, err := index.Postings(r.Context(), "i", fmt.Sprint(i))
		require.NoError(r, err)
		require.True(r, p.Next())
		deletes := r.randomDeletes(edges)
		if deleteAll {
			deletes = tombstones.Intervals{{Mint: from, Maxt: pick(r.random, to-1, math.MaxInt64)}}
		}
		for _, x := range deletes {
			m.delete(i, x)
			edges = append(edges, max(x.Mint, from), min(x.Maxt, to))
			stones.AddInterval(p.At(), tombstones.Interval{Mint: x.Mint, Maxt: min(x.Maxt, math.MaxInt64-1)})
		}
	}
	require.NoError(r, index.Close())
	require.NoError(r, b.Close())
	_, err = tombstones.WriteFile(logger, dir, openEnded{stones})
	require.NoError(r, err)
	r.checkBlock(dir, m, edges)
	r.keep(m, edges)
}

// openEnded ends the intervals at math.MaxInt64 that TSDB could only merge with a lower end.
type openEnded struct{ tombstones.Reader }

func (o openEnded) Iter(f func(storage.SeriesRef, tombstones.Intervals) error) error {
	return o.Reader.Iter(func(ref storage.SeriesRef, all tombstones.Intervals) error {
		if all[len(all)-1].Maxt == math.MaxInt64-1 {
			all[len(all)-1].Maxt = math.MaxInt64
		}
		return f(ref, all)
	})
}

func (r *tombstoneRun) writeLog(from, to int64) {
	o := tsdb.DefaultOptions()
	o.RetentionDuration, o.NoLockfile = 0, true
	db, err := tsdb.Open(r.source, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(r, err)
	db.DisableCompactions()
	m, edges := r.randomSamples(from, to)
	a := db.Appender(r.Context())
	for i := range tombstoneSeries {
		for _, s := range m[i] {
			_, err := a.Append(0, tombstoneLabels(i), s.t, s.v)
			require.NoError(r, err)
		}
	}
	require.NoError(r, a.Commit())
	for i := range tombstoneSeries {
		for _, x := range r.randomDeletes(edges) {
			require.NoError(r, db.Head().Delete(r.Context(), x.Mint, x.Maxt, labels.MustNewMatcher(labels.MatchEqual, "i", fmt.Sprint(i))))
			m.delete(i, x)
		}
	}
	require.NoError(r, db.Close())
	r.keep(m, edges)
}

func (r *tombstoneRun) keep(m sampleModel, edges []int64) {
	for i, row := range m {
		r.model[i] = append(r.model[i], row...)
	}
	r.edges = append(r.edges, edges...)
}

// ranges returns all time, and n random ranges.
func (r *tombstoneRun) ranges(edges []int64, n int) []tombstones.Interval {
	all := []tombstones.Interval{{Mint: math.MinInt64, Maxt: math.MaxInt64}}
	for range n {
		all = append(all, r.randomInterval(edges))
	}
	return all
}

func (r *tombstoneRun) requireQuery(what string, from storage.Queryable, m sampleModel, x tombstones.Interval) {
	r.Helper()
	got, err := samplesOf(r.Context(), from, x.Mint, x.Maxt, tombstoneMetric)
	require.NoError(r, err, what)
	maps.DeleteFunc(got, func(_ string, row []sample) bool { return len(row) == 0 })
	require.Equal(r, m.within(x), got, "%s: %+v", what, x)
}

// checkBlock compares the readers of a single block with m.
func (r *tombstoneRun) checkBlock(dir string, m sampleModel, edges []int64) {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(r, err)
	defer b.Close()
	samples := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) { return blockfile.NewQuerier(b, mint, maxt) })
	for _, x := range r.ranges(edges, 50) {
		r.requireQuery("block", samples, m, x)
		want := blockfile.SampleStats{MinTime: math.MaxInt64, MaxTime: math.MinInt64}
		for _, row := range m.within(x) {
			want.Samples += uint64(len(row))
			want.MinTime, want.MaxTime = min(want.MinTime, row[0].t), max(want.MaxTime, row[len(row)-1].t)
		}
		got, err := blockfile.CountSamples(r.Context(), dir, x.Mint, x.Maxt)
		require.NoError(r, err)
		require.Equal(r, want, got, "count: %+v", x)
	}
}

// checkCluster compares the queries of the node with the model, and also its digests unless some of
// the samples are only in the bucket.
func (r *tombstoneRun) checkCluster(what string) {
	r.Helper()
	p := r.machines[0].running.Load()
	var hashed []entry.TimeRange
	for _, x := range r.ranges(r.edges, 20) {
		x = tombstones.Interval{Mint: max(x.Mint, 0), Maxt: min(x.Maxt, ago(0))}
		r.requireQuery(what, p.longTerm.Queryable, r.model, x)
		hashed = append(hashed, entry.TimeRange{Mint: x.Mint, Maxt: x.Maxt})
	}
	if r.bucket != nil {
		return
	}
	report, err := p.digests.Digest(r.Context(), hashed[:5])
	require.NoError(r, err)
	require.Len(r, report.Nodes[0].Result.Ranges, 5)
	for _, got := range report.Nodes[0].Result.Ranges {
		part := sampleModel{}
		for i := range r.model {
			part[i] = r.model.within(tombstones.Interval{Mint: got.Mint, Maxt: got.Maxt})[tombstoneLabels(i).String()]
		}
		q := &storage.MockQuerier{SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
			return &listedSeries{rest: part.series()}
		}}
		want, err := fsm.DigestSamples(r.Context(), q, got.TimeRange, fsm.NewPacer(true))
		require.NoError(r, err)
		require.Equal(r, want, got, "%s: digest", what)
	}
}

type listedSeries struct {
	current storage.Series
	rest    []storage.Series
}

func (s *listedSeries) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.current, s.rest = s.rest[0], s.rest[1:]
	return true
}

func (s *listedSeries) At() storage.Series              { return s.current }
func (*listedSeries) Warnings() annotations.Annotations { return nil }
func (*listedSeries) Err() error                        { return nil }

// deleteSome deletes random ranges in the cluster and in the model.
func (r *tombstoneRun) deleteSome() {
	for range 6 {
		i, x := r.random.IntN(tombstoneSeries), r.randomInterval(r.edges)
		d := entry.Delete{
			ID: fmt.Sprint(r.random.Uint64()), Mint: x.Mint, Maxt: x.Maxt,
			Selectors: [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "i", fmt.Sprint(i))}},
		}
		r.must(func(ctx context.Context, p *process) error {
			_, err := p.cluster.Requests.Propose(ctx, entry.EncodeDelete(d))
			return err
		})
		r.model.delete(i, x)
	}
}

// backUpAndRestore replaces the cluster with one that has no bucket.
func (r *tombstoneRun) backUpAndRestore() {
	x := backup.Restore{From: objstore.NewInMemBucket()}
	if r.bucket != nil {
		x.LongTerm = r.bucket.InMemBucket
	}
	r.backUpTo(x.From, r.machines[0].running.Load(), false)
	r.replaceCluster(1, storageFlags{}, nil)
	r.restoreTo(r.machines[0].running.Load(), x)
	r.checkCluster("restore")
}

// importAndBackUp does what "deucalion import" does, and deletes more samples before a backup.
func (r *tombstoneRun) importAndBackUp() {
	r.replaceCluster(1, storageFlags{}, nil)
	head, err := migrate.ReplayHead(r.Context(), r.source, filepath.Join(r.dir, "head"))
	require.NoError(r, err)
	require.NoError(r, head.Corruption)
	dirs := append(migrate.Blocks(r.source), head.Blocks...)
	_, err = apiclient.Import(r.Context(), r.machines[0].running.Load().endpoint(), dirs, apiclient.ImportOptions{Dedup: imports.DedupAuto}, func(int64) {})
	require.NoError(r, err)
	r.checkCluster("import")
	r.deleteSome()
	r.checkCluster("delete")
	r.backUpAndRestore()
}

// migrateWith restarts a node on the directory, which has missed some deletes of the cluster.
func (r *tombstoneRun) migrateWith(flags storageFlags) {
	r.replaceCluster(1, flags, nil)
	r.deleteSome()
	m := r.machines[0]
	m.stop()
	entries, err := os.ReadDir(r.source)
	require.NoError(r, err)
	for _, e := range entries {
		r.moveBlock(filepath.Join(r.source, e.Name()), m.dir)
	}
	r.restart(0)
	require.Zero(r, r.sum("deucalion_adopt_failures_total"))
	require.Zero(r, r.sum("deucalion_adopt_incomplete_blocks"))
	r.checkCluster("migration")
}

func (r *tombstoneRun) migrate() {
	r.migrateWith(storageFlags{})
	r.deleteSome()
	r.must(func(ctx context.Context, p *process) error {
		_, err := p.cluster.Requests.Propose(ctx, entry.EncodeClean("clean"))
		return err
	})
	time.Sleep(time.Minute)
	r.checkCluster("cleanup")
}

// migrateToBucket leaves the older samples only in the bucket.
func (r *tombstoneRun) migrateToBucket() {
	r.migrateWith(storageFlags{bucket: newFlakyBucket(r.rng(5, 0)), retention: 12 * time.Hour})
	r.awaitCatalog("the cutoff", func(c bucket.Catalog) bool { return c.Cutoff > ago(day) })
	r.deleteSome()
	time.Sleep(2 * time.Minute)
	r.checkCluster("upload")
	r.deleteSome()
	r.backUpAndRestore()
}
