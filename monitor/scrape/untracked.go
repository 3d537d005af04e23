// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// untrackedFinder finds the series whose own timestamp happens to equal the time of the scrape. Such
// a series gets no stale marker, but its sample looks like any other. Only the scrape cache shows the
// difference, once Append has returned.
type untrackedFinder struct {
	storage.AppenderV2
	cache     *prompatch.ScrapeCache
	at        int64
	untracked []labels.Labels

	// The previous sample. ref is 0 if it needs no check.
	ref     storage.SeriesRef
	labels  labels.Labels
	tracked int // The result of cache.Tracked before it.
}

// Append implements storage.AppenderV2.
func (f *untrackedFinder) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	tracked, isReport := f.cache.Tracked(), appender.IsReportMetric(o.MetricFamilyName)
	// The count saves a lookup for nearly all samples.
	if f.ref != 0 && tracked <= f.tracked && !f.cache.Tracks(f.ref, isReport) {
		f.untracked = append(f.untracked, f.labels)
	}
	ref, err := f.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	f.ref = 0
	if err == nil && t == f.at && !isReport && !value.IsStaleNaN(v) {
		f.ref, f.labels, f.tracked = ref, ls, tracked
	}
	return ref, err
}
