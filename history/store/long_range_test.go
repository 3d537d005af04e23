// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// longHistory is a bucket of consecutive blocks that counts its downloads.
type longHistory struct {
	objstore.Bucket
	tb      testing.TB
	catalog bucket.Catalog
	engine  promql.QueryEngine

	requests, bytes, chunkBytes atomic.Int64
}

type historyShape struct {
	blocks, pods, samples int  // Pods and samples are per block. Each pod has the metrics a, b and c.
	churn                 bool // Each block has its own pods.
}

func newLongHistory(tb testing.TB, shape historyShape) *longHistory {
	budget := readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	tb.Cleanup(func() { _ = budget.Close() })
	opts := promql.EngineOpts{MaxSamples: 1e8, Timeout: time.Hour, Parser: parser.NewParser(parser.Options{})}
	h := &longHistory{Bucket: objstore.NewInMemBucket(), tb: tb, engine: query.New(opts, query.Options{Budget: budget})}
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range int64(shape.blocks) {
		samples := make([]chunks.Sample, shape.samples)
		for k := range samples {
			samples[k] = sample{t: i*span + int64(k)*span/int64(len(samples)), v: rng.Float64()}
		}
		var list []storage.Series
		for pod := range shape.pods {
			if shape.churn {
				pod = rng.Int()
			}
			for _, name := range []string{"a", "b", "c"} {
				list = append(list, storage.NewListSeries(labels.FromStrings("__name__", name, "job", "kubelet", "pod", fmt.Sprint(pod)), samples))
			}
		}
		slices.SortFunc(list, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
		dir := filepath.Join(tb.TempDir(), "block")
		m, err := blocks.Write(tb.Context(), dir, tsdb.BlockMeta{MinTime: i * span, MaxTime: (i + 1) * span}, func() storage.SeriesSet {
			return &listSet{list: list, at: -1}
		})
		require.NoError(tb, err)
		put, err := bucket.Upload(tb.Context(), h, dir, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: own.Map()}}, m.MaxTime)
		require.NoError(tb, err)
		require.NoError(tb, os.RemoveAll(dir))
		sizes, err := put.Sizes(tb.Context(), h)
		require.NoError(tb, err)
		h.catalog.Blocks = append(h.catalog.Blocks, bucket.Block{ULID: put.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime, Sizes: sizes})
	}
	return h
}

func (h *longHistory) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	h.requests.Add(1)
	h.bytes.Add(length)
	if !strings.HasSuffix(name, bucket.IndexFile) {
		h.chunkBytes.Add(length)
	}
	return h.Bucket.GetRange(ctx, name, off, length)
}

func (h *longHistory) open(dir string, cacheBytes int64) *Store {
	s, err := Open(Options{Bucket: h, Dir: dir, Bytes: cacheBytes, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	require.NoError(h.tb, err)
	return s
}

// graph evaluates a query with one step per hour over n blocks.
func (h *longHistory) graph(s *Store, text string, first, n int) string {
	data := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) { return s.Querier(h.catalog, mint, maxt, false), nil })
	start, end := time.UnixMilli(int64(first)*span-1).Add(time.Hour), time.UnixMilli(int64(first+n)*span-1)
	q, err := h.engine.NewRangeQuery(h.tb.Context(), data, nil, text, start, end, time.Hour)
	if !assert.NoError(h.tb, err) {
		return ""
	}
	defer q.Close()
	result := q.Exec(h.tb.Context())
	assert.NoError(h.tb, result.Err)
	assert.NotEmpty(h.tb, result.Value)
	return result.String()
}

// download runs the queries concurrently with an empty cache.
func (h *longHistory) download(cacheBytes int64, queries ...string) (results []string, bytes, requests float64) {
	s := h.open(h.tb.TempDir(), cacheBytes)
	results = make([]string, len(queries))
	var wg sync.WaitGroup
	for i, text := range queries {
		wg.Go(func() { results[i] = h.graph(s, text, 0, len(h.catalog.Blocks)) })
	}
	wg.Wait()
	_, ok := s.pages.Pin(newObject("other", 0), make([]int, s.pages.Capacity()*3/4))
	require.True(h.tb, ok, "finished queries have left pages pinned")
	require.Zero(h.tb, s.budget.readers.Load())
	require.NoError(h.tb, s.Close())
	require.NoError(h.tb, os.RemoveAll(s.Dir))
	return results, float64(h.bytes.Swap(0)), float64(h.requests.Swap(0))
}

var largeQueries = map[string][]string{
	"streamed":   {`sum(last_over_time({job="kubelet"}[1h]))`},
	"engine":     {`quantile(1/2, {job="kubelet"})`},
	"selectors":  {"sum(rate(a[1h])) + sum(rate(b[1h])) + sum(rate(c[1h]))"},
	"concurrent": {"sum(rate(a[1h]))", "sum(rate(b[1h]))", "sum(rate(c[1h]))"},
}

func TestQueriesThatExceedTheCache(t *testing.T) {
	const cacheBytes = 8 << 20
	h := newLongHistory(t, historyShape{blocks: 2, pods: 300, samples: 1440})
	for name, queries := range largeQueries {
		want, needed, _ := h.download(1<<30, queries...)
		require.Greater(t, needed, 2.0*cacheBytes)
		got, bytes, requests := h.download(cacheBytes, queries...)
		require.Equal(t, want, got, name)
		require.LessOrEqual(t, bytes/needed, 1.2, name)
		require.Less(t, requests, bytes/PageSize*3/4, "%s: pages are fetched one by one", name)
	}
}

func TestLimitedSelectionsFetchLittle(t *testing.T) {
	h := newLongHistory(t, historyShape{blocks: 1, pods: 100, samples: 360})
	s := h.open(t.TempDir(), 1<<30)
	defer s.Close()
	fetched := func(function string) int64 {
		q := &bucketQuerier{store: s, blocks: h.catalog.Blocks, maxt: span, partial: true}
		set, n := q.Select(t.Context(), true, &storage.SelectHints{End: span, Limit: 5, Func: function}, everySeries), 0
		for set.Next() {
			n++
		}
		require.Equal(t, 5, n)
		require.NoError(t, q.Close())
		return h.chunkBytes.Load()
	}
	require.Zero(t, fetched("series"))
	require.EqualValues(t, PageSize, fetched(""))
}

func TestSingleChunkNeedsNoSecondIndexLookup(t *testing.T) {
	const samples = 100
	h := newLongHistory(t, historyShape{blocks: 1, pods: 1, samples: samples})
	s := h.open(t.TempDir(), 1<<30)
	defer s.Close()
	q := &bucketQuerier{store: s, blocks: h.catalog.Blocks, maxt: span}
	defer q.Close()
	sources, _, err := q.sources(t.Context(), 0, span, false, nil, nil)
	require.NoError(t, err)
	set := sources[0].Select(t.Context(), 0, span, everySeries)
	require.True(t, set.Next())

	sources[0].Index = nil // Another lookup would panic.
	got, err := storage.ExpandSamples(set.At().Iterator(nil), nil)
	require.NoError(t, err)
	require.Len(t, got, samples)
}

func TestHeadersCostOnlyTheirDiskSpace(t *testing.T) {
	const count = 3
	h, dir := newLongHistory(t, historyShape{blocks: count, pods: 600, samples: 1}), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		files := func(dir string) int {
			all, err := os.ReadDir(dir)
			require.NoError(t, err)
			return len(all)
		}
		indexBytes := h.catalog.Blocks[0].Sizes[0]
		s := h.open(dir, headerShare*(count-1)*indexBytes)
		descriptors := files("/dev/fd")
		q := s.Querier(h.catalog, 0, count*span, false)
		require.True(t, q.Select(t.Context(), true, nil, everySeries).Next())
		require.LessOrEqual(t, files("/dev/fd"), descriptors)
		require.NoError(t, q.Close())

		time.Sleep(idleTimeout + time.Second)
		s.Tidy(h.catalog)
		require.Equal(t, count, files(s.headers()))
		for _, b := range s.blocks {
			require.Nil(t, b.opened)
		}
		require.NoError(t, readLabelNames(t.Context(), s, h.catalog))
		require.NoError(t, s.Close())

		s = h.open(dir, 1)
		defer s.Close()
		s.Tidy(h.catalog)
		require.Zero(t, files(s.headers()), "headers of an earlier process")
	})
}

// BenchmarkAgeingDownload reports the highest ratio of the bytes that queries download with a cache
// that is too small to the bytes that they download with a large one.
func BenchmarkAgeingDownload(b *testing.B) {
	worst := 0.0
	for _, churn := range []bool{false, true} {
		h := newLongHistory(b, historyShape{blocks: 10, pods: 200, samples: 2880, churn: churn})
		for name, queries := range largeQueries {
			_, needed, _ := h.download(1<<30, queries...)
			for _, times := range []int64{1, 10} {
				_, bytes, requests := h.download(int64(needed)/times, queries...)
				b.Logf("churn %t, %s, %d times the cache: %.2f in %.0f requests", churn, name, times, bytes/needed, requests)
				worst = max(worst, bytes/needed)
			}
		}
	}
	b.ReportMetric(worst, "downloaded/needed")
}

// BenchmarkAgeingQueryRange reports the CPU time of a query with churn over 180 blocks, relative to
// the mean of the same query over each tenth of them.
func BenchmarkAgeingQueryRange(b *testing.B) {
	b.Run("scraped", func(b *testing.B) { benchmarkQueryRange(b, 20, 1440) })
	// The worst case for the CPU's caches, because each chunk comes from another block than the last.
	b.Run("one-chunk-series", func(b *testing.B) { benchmarkQueryRange(b, 200, 120) })
}

func benchmarkQueryRange(b *testing.B, pods, samples int) {
	const long, factor, rounds = 180, 10, 9
	h := newLongHistory(b, historyShape{blocks: long, pods: pods, samples: samples, churn: true})
	s := h.open(b.TempDir(), 1<<30)
	defer s.Close()
	cpuTime := func() float64 {
		var u syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return float64(u.Utime.Nano() + u.Stime.Nano())
	}
	cost := func(blocks, repeats int) float64 {
		runtime.GC()
		before := cpuTime()
		for i := range repeats {
			h.graph(s, "sum(rate(a[1h]))", i*blocks, blocks)
		}
		return (cpuTime() - before) / float64(repeats)
	}
	cost(long, 1) // Fills the cache.
	ratios := make([]float64, rounds)
	for i := range ratios {
		ratios[i] = cost(long, 1) / cost(long/factor, factor)
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[rounds/2], "long/short")
}
