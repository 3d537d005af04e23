// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package changes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	minute = int64(60_000)
	hour   = 60 * minute
)

var panels = []string{
	`m`,
	`sum by (g) (rate(m[5m]))`,
	`m - m offset 1h`,
	`m offset -10m`,
	`topk(1, sum by (g) (m))`,
	`sum_over_time(m{i="1"}[20m:])`,
	`m{i="2"} - m{i="2"} @ start()`,
	`count_over_time(paired[10m])`,
}

// cacheModel is a node whose data changes in every way, with an engine that has a result cache.
type cacheModel struct {
	*testing.T
	rng    *rand.Rand
	f      *fsm.FSM
	index  uint64
	bucket *countingBucket // Nil without long-term storage.
	data   promstorage.Queryable
	budget *readbudget.Budget
	engine *query.Engine

	imports      string
	subqueryStep int64
	island       bool
	silent       string // The HA replica that sends nothing.
}

func newCacheModel(t *testing.T, seed uint64, withBucket bool) *cacheModel {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
	require.NoError(t, err)
	m := &cacheModel{T: t, rng: rand.New(rand.NewPCG(seed, 0)), f: f, imports: t.TempDir(), subqueryStep: minute}
	f.SetImportFiles(m)
	m.apply(entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: 24 * time.Hour, Bucket: withBucket}))
	logger, registry := slog.New(slog.DiscardHandler), prometheus.NewRegistry()
	var st *store.Store
	if withBucket {
		m.bucket = &countingBucket{Bucket: objstore.NewInMemBucket()}
		st, err = store.Open(store.Options{Bucket: m.bucket, Dir: t.TempDir(), Bytes: 1 << 20, Logger: logger, Registerer: registry})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, st.Close()) })
		m.editCatalog(func(changes *kv.Changes, c bucket.Catalog) {
			bucket.SetState(changes, bucket.State{Listed: true})
			bucket.SetBlocks(changes, c, nil)
			kv.HistoryKept.Set(changes, 0)
		})
	}
	stored := gaps.NewList(shipper.GapSource(f, st)).Warn(shipper.NewQueryable(f, f, st, false))
	m.data = promstorage.QueryableFunc(func(mint, maxt int64) (promstorage.Querier, error) {
		if m.island { // Any other samples will do.
			return promstorage.NoopQuerier(), nil
		}
		return stored.Querier(mint, maxt)
	})
	m.budget = readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: logger, Registerer: registry})
	t.Cleanup(func() { require.NoError(t, errors.Join(m.budget.Close(), f.Close())) })
	cache := query.NewCache(query.CacheOptions{Source: New(f, withBucket, func(_, _ int64) bool { return m.island }), MaxBytes: 1 << 24})
	m.engine = query.New(promql.EngineOpts{
		MaxSamples: 1e6, Timeout: time.Minute, EnableAtModifier: true, EnableNegativeOffset: true, Parser: parser.NewParser(parser.Options{}),
		NoStepSubqueryIntervalFn: func(int64) int64 { return m.subqueryStep },
	}, query.Options{Budget: m.budget, Cache: cache})
	return m
}

// answer returns the response to a query of the given span up to now, and whether it was cached.
func (m *cacheModel) answer(ctx context.Context, qry string, span, step time.Duration) (text string, cached bool) {
	ctx, read := m.budget.Begin(ctx, "query", qry)
	defer read.End()
	end := time.Now().Truncate(step)
	q, err := m.engine.NewRangeQuery(ctx, m.data, nil, qry, end.Add(-span), end, step)
	require.NoError(m, err)
	defer q.Close()
	result := q.Exec(ctx)
	warnings, infos := result.Warnings.AsStrings(qry, 0, 0)
	return fmt.Sprint(result, slices.Sorted(slices.Values(append(warnings, infos...)))), query.MethodOf(q) == query.Cached
}

// TestResultCacheIsExact refreshes panels after every kind of change, with and without the cache.
func TestResultCacheIsExact(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		for _, withBucket := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) { newCacheModel(t, seed, withBucket).run() })
		}
	})
}

func (m *cacheModel) run() {
	for range 180 {
		m.scrape()
	}
	changes := []func(){
		m.writeLate, m.delete, m.importBlock, m.moveCutoff, m.changePolicy, m.advancePolicy, m.purge, m.restoreSnapshot,
		m.flush, m.failOver, m.passIsland, m.reload, m.scrape, m.scrape, m.scrape,
	}
	if m.bucket != nil {
		changes = append(changes, m.addBlock, m.addBlock, m.removeBlock, m.passGap)
	}
	hits := 0
	const rounds = 5
	for range rounds {
		for _, i := range m.rng.Perm(len(changes)) {
			changes[i]()
			hits += m.refresh()
		}
	}
	require.Greater(m, hits, rounds*len(changes)*len(panels)/3)
}

func (m *cacheModel) refresh() (hits int) {
	m.Helper()
	for _, qry := range panels {
		want, _ := m.answer(m.Context(), qry, 3*time.Hour, 2*time.Minute)
		got, cached := m.answer(query.WithCacheable(m.Context()), qry, 3*time.Hour, 2*time.Minute)
		require.Equal(m, want, got, "%s at index %d", qry, m.index)
		if cached {
			hits++
		}
	}
	return hits
}

func TestRepeatedQueryOfAYearDownloadsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * hour
		m, ctx := newCacheModel(t, 1, true), query.WithCacheable(t.Context())
		for i := range int64(24) { // More pages than the page cache holds.
			m.upload(now()-(i+1)*15*day, 2*hour, "")
		}
		m.scrape()
		want, _ := m.answer(ctx, `sum(max_over_time(m[1d]))`, 365*24*time.Hour, 24*time.Hour)
		require.Positive(t, m.bucket.reads.Swap(0))
		m.scrape()
		got, cached := m.answer(ctx, `sum(max_over_time(m[1d]))`, 365*24*time.Hour, 24*time.Hour)
		require.True(t, cached)
		require.Equal(t, want, got)
		require.Zero(t, m.bucket.reads.Load())
	})
}

// A cached step and an evaluated one must never come from different log indexes.
func TestResultCacheDuringWrites(t *testing.T) {
	m := newCacheModel(t, 1, false)
	start := now()
	var writer sync.WaitGroup
	var done atomic.Bool
	writer.Go(func() {
		defer done.Store(true)
		for i := range 300 { // Each entry adds a series at two times.
			m.write("", labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), start-30*minute, start-10*minute)
			runtime.Gosched()
		}
	})
	defer writer.Wait()
	for values := regexp.MustCompile(`(?m)^\d+`); !done.Load(); {
		text, _ := m.answer(query.WithCacheable(t.Context()), `count(m)`, 3*time.Hour, time.Minute)
		require.LessOrEqual(t, len(slices.Compact(values.FindAllString(text, -1))), 1, text)
	}
}
