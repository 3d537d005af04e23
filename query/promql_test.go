// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Prometheus's own PromQL tests expect delayed name removal, which turns streaming off. So they
// run on its engine, and supply the data and the queries for a comparison without that feature.
func TestQueriesOfPrometheusTests(t *testing.T) {
	o := engineOptions()
	o.Parser, o.EnableNegativeOffset = parser.NewParser(promqltest.TestParserOpts), true
	o.NoStepSubqueryIntervalFn = func(int64) int64 { return time.Minute.Milliseconds() }
	e := &comparingEngine{t: t, ours: newBudget(t, 800*mib).newEngine(o, true)}
	o.EnableDelayedNameRemoval, o.UseStartTimestamps = true, true
	e.Engine = promql.NewEngine(o)
	promqltest.RunBuiltinTestsWithStorage(t, e, func(t testing.TB) storage.Storage { return promqltest.NewBuiltinTestStorage(t) })
	require.Greater(t, e.streamed.Load(), int64(1000))
}

// comparingEngine compares instant queries, for which the engine's order of series is rarely random.
type comparingEngine struct {
	*promql.Engine
	t        *testing.T
	ours     *Engine
	streamed atomic.Int64
}

func (e *comparingEngine) NewInstantQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	sharing := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := data.Querier(mint, maxt)
		return sharingQuerier{q}, err
	})
	perStep := promql.NewPrometheusQueryOpts(true, 0, nil)
	if ours, err := e.ours.NewInstantQuery(ctx, sharing, perStep, text, at); err == nil {
		if got := outcome(ctx, ours); MethodOf(ours) != ByEngine {
			e.streamed.Add(1)
			theirs, _ := e.ours.Engine.NewInstantQuery(ctx, sharing, perStep, text, at)
			assert.Equal(e.t, outcome(ctx, theirs), got, "%s at %d", text, at.UnixMilli())
		}
	}
	return e.Engine.NewInstantQuery(ctx, data, o, text, at)
}

func outcome(ctx context.Context, q promql.Query) []string {
	defer q.Close()
	result := q.Exec(ctx)
	if result.Err != nil {
		return []string{result.Err.Error()}
	}
	warnings, infos := result.Warnings.AsStrings(q.String(), 0, 0)
	lines := slices.Concat(strings.Split(result.Value.String(), "\n"), warnings, infos)
	slices.Sort(lines)
	return append(lines, fmt.Sprintf("%+v", *q.Stats().Samples))
}

type sharingQuerier struct{ storage.Querier }

func (q sharingQuerier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return sharingSet{q.Querier.Select(ctx, true, h, ms...)}
}

type sharingSet struct{ storage.SeriesSet }

func (s sharingSet) At() storage.Series { return sharedSeries{s.SeriesSet.At()} }
