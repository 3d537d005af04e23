// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// SeriesCount returns the number of series in the replicated series table.
func (f *FSM) SeriesCount() int64 { return f.replicated.table.Load().N.Load() }

// DeduplicatedSeriesCount returns the number of series that have HA deduplication state.
func (f *FSM) DeduplicatedSeriesCount() int64 { return f.replicated.table.Load().Elections.Len() }

// StoredLabels returns the series table's copy of ls, if the table has that series. Callers that
// keep the labels save memory by sharing the copy.
func (f *FSM) StoredLabels(ls labels.Labels) (labels.Labels, bool) {
	if s := f.replicated.table.Load().ByLabels(ls); s != nil {
		return s.Labels, true
	}
	return labels.EmptyLabels(), false
}

// LabelBytes returns the total size of the labels of all series.
func (f *FSM) LabelBytes() int64 { return f.replicated.table.Load().Bytes.Load() }

// Owned returns the labels of the series that owner owns and whose newest sample is older than
// before, in milliseconds. See entry.WriteOptions for ownership.
func (f *FSM) Owned(owner string, before int64) []labels.Labels {
	return f.replicated.table.Load().Owned(owner, before)
}

// TopMetrics returns the metrics with the most series, largest first.
func (f *FSM) TopMetrics() []seriestable.MetricSeries {
	return f.local.cardinality.TopMetrics(f.replicated.table.Load())
}

// cardinalityInterval is how often the cardinality statistics are updated for new and dropped
// series.
const cardinalityInterval = 3 * time.Second

func (f *FSM) cardinalityLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-timeutil.Next(cardinalityInterval):
			if !f.isReplaying() {
				f.local.cardinality.Count(f.replicated.table.Load())
			}
		}
	}
}

// Stats returns the cardinality statistics that Prometheus reports for its head block. They are
// computed from the replicated series table, so all nodes have the same. label selects the label by
// whose values CardinalityMetricsStats counts series.
func (f *FSM) Stats(label string, limit int) (*tsdb.Stats, error) {
	start, err := f.StartTime()
	return &tsdb.Stats{
		NumSeries: uint64(f.SeriesCount()), MinTime: start, MaxTime: f.replicated.maxT.Load(),
		IndexPostingStats: f.local.cardinality.Stats(f.replicated.table.Load(), label, limit),
	}, err
}

// SeriesByMetric returns the number of series of each metric in the series table.
func (f *FSM) SeriesByMetric() map[string]int {
	return f.local.cardinality.SeriesByMetric(f.replicated.table.Load())
}
