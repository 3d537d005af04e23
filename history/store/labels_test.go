// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// The memory of a label call follows its result, not the number of blocks.
func TestLabelValuesReserveTheirResult(t *testing.T) {
	const numBlocks, numSeries = 40, 500
	f := newFixture(t, numBlocks, nil)
	for b := range int64(numBlocks) {
		var all []storage.Series
		for i := range numSeries {
			ls := labels.FromStrings("lasting", fmt.Sprintf("%040d", i), "replaced", fmt.Sprintf("%020d%020d", i, b))
			all = append(all, storage.NewListSeries(ls, []chunks.Sample{sample{t: b}}))
		}
		f.upload(bucket.Block{}, b, b+1, all...)
	}
	budget := readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	defer budget.Close()
	list := func(name string, limit int) (values []string, reserved int64) {
		ctx, read := budget.Begin(t.Context(), "labels", "")
		defer read.End()
		q := f.samples.Store.Querier(f.catalog, 0, numBlocks, false)
		defer q.Close()
		values, _, err := q.LabelValues(ctx, name, &storage.LabelHints{Limit: limit})
		require.NoError(t, err)
		require.IsIncreasing(t, values)
		return values, read.Reserved()
	}
	all, reserved := list("replaced", 0)
	require.Len(t, all, numBlocks*numSeries)
	require.InEpsilon(t, readbudget.LabelBytes(all), reserved, 0.2)

	values, reserved := list("replaced", 100)
	require.Equal(t, all[:100], values)
	require.Less(t, reserved, readbudget.LabelBytes(all)/10)

	values, reserved = list("lasting", 0)
	require.Len(t, values, numSeries)
	require.Less(t, reserved, readbudget.LabelBytes(all)/10)
}
