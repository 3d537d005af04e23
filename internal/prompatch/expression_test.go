// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"errors"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

func newEngine() *promql.Engine {
	return promql.NewEngine(promql.EngineOpts{
		MaxSamples: 1000, Timeout: time.Minute, LookbackDelta: 5 * time.Minute,
		Parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: true}),
	})
}

func TestReplaceExpression(t *testing.T) {
	for _, want := range []*promql.Result{
		{Value: promql.Matrix{{Metric: labels.FromStrings("job", "a"), Floats: []promql.FPoint{{T: 0, F: 1}}}}},
		{Err: promql.ErrQueryTimeout("test")},
	} {
		var (
			q        promql.Query
			replaced *ReplacedExpression
		)
		querier := &storage.MockQuerier{SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
			replaced = ReplaceExpression(q, func() *promql.Result {
				q.Stats().Samples.TotalSamples += 42
				return want
			})
			return storage.ErrSeriesSet(errors.New("the original expression was evaluated"))
		}}
		q, err := newEngine().NewRangeQuery(t.Context(), &storage.MockQueryable{MockQuerier: querier}, nil, "sum(up) * 2", time.Unix(0, 0), time.Unix(120, 0), time.Minute)
		require.NoError(t, err)
		original := *q.Statement().(*parser.EvalStmt)

		fromEngine := q.Exec(t.Context())
		require.Equal(t, want.Err, fromEngine.Err, "the engine must see the error for its query log")
		require.Equal(t, want, replaced.Finish(fromEngine))
		require.Equal(t, original, *q.Statement().(*parser.EvalStmt))
		require.EqualValues(t, 42, q.Stats().Samples.TotalSamples)
	}
}

// Only the given steps are evaluated, and range() is still the length of the full range.
func TestNewStatementQuery(t *testing.T) {
	data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return storage.NoopQuerier(), nil })
	whole, err := newEngine().NewRangeQuery(t.Context(), data, nil, "vector(range())", time.Unix(0, 0), time.Unix(600, 0), time.Minute)
	require.NoError(t, err)
	s := *whole.Statement().(*parser.EvalStmt)
	s.Start, s.End = time.Unix(60, 0), time.Unix(120, 0)
	q, err := NewStatementQuery(t.Context(), newEngine(), data, nil, s)
	require.NoError(t, err)
	got, err := q.Exec(t.Context()).Matrix()
	require.NoError(t, err)
	require.Equal(t, []promql.FPoint{{T: 60_000, F: 600}, {T: 120_000, F: 600}}, got[0].Floats)
}
