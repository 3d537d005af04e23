// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// blockStorage serves the blocks of a fixture as local storage. Unlike localStorage, it returns the
// same type of series as a node does.
type blockStorage struct {
	storage.ChunkQueryable
	f *fixture
}

func (b blockStorage) Querier(mint, maxt int64) (storage.Querier, error) {
	return b.f.samples.Store.Querier(b.f.catalog, mint, maxt, false), nil
}

// TestFastPaths checks that queries across local storage and the bucket can use the fast paths, and
// have the results of Prometheus's engine.
func TestFastPaths(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	counting := func(begin, end int64) []chunks.Sample {
		samples, v := run(begin, end, 0), 0.0
		for i, s := range samples {
			if v += float64(r.IntN(100)); r.IntN(200) == 0 {
				v = 0
			}
			samples[i] = sample{t: s.T(), v: v}
		}
		return samples
	}
	f, local := newFixture(t, 30_000, nil), newFixture(t, 0, nil)
	local.add(bucket.Block{Owner: bucket.Own}, counting(30_000, 60_000))
	f.samples.SampleAndChunkQueryable = blockStorage{f: local}
	budget := readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	defer budget.Close()
	engine := query.New(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{})}, query.Options{Budget: budget})
	evaluate := func(e promql.QueryEngine, text string, start, end time.Time, step time.Duration) string {
		q, err := e.NewRangeQuery(t.Context(), f.samples, nil, text, start, end, step)
		require.NoError(t, err)
		defer q.Close()
		result := q.Exec(t.Context())
		require.NoError(t, result.Err)
		require.NotEmpty(t, result.Value)
		return result.Value.String()
	}
	for _, next := range []struct {
		block      bucket.Block
		begin, end int64
	}{
		{bucket.Block{Owner: bucket.Own, Mirror: true, Index: 5}, 9000, 30_000}, // Precedes the local samples.
		{bucket.Block{Owner: bucket.Foreign}, 36_000, 42_000},                   // Has the same timestamps.
		{bucket.Block{Owner: bucket.Own, Imported: true, Index: 7}, 7, 33_000},  // Alternates with them.
	} {
		f.add(next.block, counting(next.begin, next.end))
		q, err := f.samples.Querier(0, 60_000*secondsInMs)
		require.NoError(t, err)
		set := q.Select(t.Context(), true, nil, everything)
		require.True(t, set.Next())
		require.Implements(t, (*seriesutil.SharedSeries)(nil), set.At())
		require.NoError(t, q.Close())
		for range 20 {
			start, end := time.Unix(r.Int64N(25_000), 0), time.Unix(35_000+r.Int64N(30_000), 0)
			step := time.Duration(30+r.IntN(900)) * time.Second
			for _, text := range []string{"counter", "sum(rate(counter[1m]))", "count_over_time(counter[20m])", "changes(counter[5m])"} {
				require.Equal(t, evaluate(engine.Engine, text, start, end, step), evaluate(engine, text, start, end, step),
					"%s from %d to %d, step %s", text, start.Unix(), end.Unix(), step)
			}
		}
	}
}
