// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"
	"github.com/stretchr/testify/require"
)

func newEngine() *promql.Engine {
	return promql.NewEngine(promql.EngineOpts{
		MaxSamples: 1000, Timeout: time.Minute, LookbackDelta: 5 * time.Minute,
		Parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: true}),
	})
}

// singleSeries is a querier that returns the same series for every selector.
type singleSeries struct {
	storage.Querier
	series  promql.Series
	onClose func()
}

func (q singleSeries) Select(context.Context, bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
	return &singleSeriesSet{series: promql.NewStorageSeries(q.series)}
}

func (q singleSeries) Close() error {
	if q.onClose != nil {
		q.onClose()
	}
	return nil
}

type singleSeriesSet struct {
	series storage.Series
	calls  int
}

func (s *singleSeriesSet) Next() bool                      { s.calls++; return s.calls == 1 }
func (s *singleSeriesSet) At() storage.Series              { return s.series }
func (*singleSeriesSet) Err() error                        { return nil }
func (*singleSeriesSet) Warnings() annotations.Annotations { return nil }

// The querier's series becomes the result unchanged, including its gap at the second step.
func TestReplaceExpression(t *testing.T) {
	want := promql.Series{Metric: labels.FromStrings("job", "a"), Floats: []promql.FPoint{{T: 0, F: 1}, {T: 120_000, F: 3}}}
	var q promql.Query
	data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) {
		replaced := ReplaceExpression(q)
		return singleSeries{series: want, onClose: func() {
			replaced.Restore()
			replaced.SetSampleStats(stats.QuerySamples{TotalSamples: 42})
		}}, nil
	})
	q, err := newEngine().NewRangeQuery(t.Context(), data, nil, "sum(up) * 2", time.Unix(0, 0), time.Unix(120, 0), time.Minute)
	require.NoError(t, err)
	defer q.Close()
	original := *q.Statement().(*parser.EvalStmt)

	got, err := q.Exec(t.Context()).Matrix()
	require.NoError(t, err)
	require.Equal(t, promql.Matrix{want}.String(), got.String())
	require.Equal(t, original, *q.Statement().(*parser.EvalStmt))
	require.EqualValues(t, 42, q.Stats().Samples.TotalSamples)
}

// Only the given steps are evaluated, and range() is still the length of the full range.
func TestSetRange(t *testing.T) {
	data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return storage.NoopQuerier(), nil })
	q, err := newEngine().NewRangeQuery(t.Context(), data, nil, "vector(range())", time.Unix(0, 0), time.Unix(600, 0), time.Minute)
	require.NoError(t, err)
	defer q.Close()
	SetRange(q, time.Unix(60, 0), time.Unix(120, 0))
	got, err := q.Exec(t.Context()).Matrix()
	require.NoError(t, err)
	require.Equal(t, []promql.FPoint{{T: 60_000, F: 600}, {T: 120_000, F: 600}}, got[0].Floats)
}
