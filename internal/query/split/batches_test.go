// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// batchingEngine evaluates every query that allows it in batches of the given number of steps.
type batchingEngine struct {
	*Engine
	steps int64
}

func (e batchingEngine) BatchSteps() int64                         { return e.steps }
func (batchingEngine) Retain(context.Context, promql.Matrix) error { return nil }

func (e batchingEngine) NewRangeQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	q, err := e.Engine.NewRangeQuery(ctx, data, o, text, start, end, step)
	if err != nil || !q.(*Query).CanBatch() {
		return q, err
	}
	return batchedQuery{q.(*Query), e}, nil
}

type batchedQuery struct {
	*Query
	Batcher
}

func (q batchedQuery) Exec(ctx context.Context) *promql.Result {
	return q.ExecInBatches(ctx, q.Batcher)
}

func TestBatchesMatchUnsplit(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	data := randomData(t, r)
	e := New(options())
	for _, text := range slices.Concat(splittableQueries, unsplittableQueries, []string{
		`gauge and topk(2, avg_over_time(gauge[1h] @ end()))`, `rate(sum(native)[20m:3m] offset 7m)`, `timestamp(gauge @ end())`,
	}) {
		start := begin.Add(time.Duration(r.Int64N(int64(12 * time.Hour))))
		step := time.Duration(1+r.Int64N(600_000)) * time.Millisecond
		end := start.Add(20*step + step/2)
		unsplit, batched := run(t, e.Engine, data, text, start, end, step, 0), run(t, batchingEngine{e, 10}, data, text, start, end, step, 0)
		// Overlapping subqueries are counted for each batch, and warnings quote numbers.
		require.Len(t, batched.warnings, len(unsplit.warnings), text)
		batched.samples, batched.warnings = unsplit.samples, unsplit.warnings
		requireSameOutcome(t, unsplit, batched, "%s from %s to %s, step %s", text, start, end, step)
	}

	o := options()
	o.MaxSamples = 6000
	require.Contains(t, run(t, batchingEngine{New(o), 100}, data, `sum(gauge)`, begin, begin.Add(24*time.Hour), time.Minute, 0).err, "too many samples")
}

// Each batch evaluates most of a long subquery again, which must not add up to the sample limit.
func TestBatchedSubqueryWithinSampleLimit(t *testing.T) {
	data := randomData(t, rand.New(rand.NewPCG(7, 8)))
	o := options()
	o.MaxSamples = 2000
	e, start := New(o), begin.Add(12*time.Hour)
	const text = `max_over_time(vector(time())[10h:1m]) + scalar(count(gauge))`
	unsplit := run(t, e.Engine, data, text, start, start.Add(20*time.Minute), time.Minute, 0)
	require.Empty(t, unsplit.err)
	batched := run(t, batchingEngine{e, 2}, data, text, start, start.Add(20*time.Minute), time.Minute, 0)
	batched.samples = unsplit.samples
	requireSameOutcome(t, unsplit, batched, text)
}
