// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	own "github.com/deucaliondb/deucalion/storage"
)

// filter selects the local samples of a series that the cluster lacks. The merge stores them, and
// rules read them until then.
type filter struct {
	skipFailed bool // Omits the samples of failed scrapes, and of pending alerts (see alert_series.go).
	// targets holds the decisions about whole scrapes. Rules do without, because they read only some
	// series, and store none of the samples.
	targets targetIndex
}

// appendMissing appends to dst the local samples of the series ls that known lacks. A sample follows
// the decision about its scrape. Without one, it is missing if known has no sample in its interval.
// A series with irregular timestamps has no intervals, so only a very close sample is a duplicate.
// dst may be local[:0].
func (f filter) appendMissing(dst []own.Sample, ls labels.Labels, local, known []own.Sample) []own.Sample {
	times, target := estimateSchedule(local, known), f.targets.find(ls)
	irregular := !times.fits(local, known)
	for n, x := range local {
		start := times.advance(local, n)
		scrape, found := target.scrapeAt(x.T)
		var missing bool
		switch {
		case found && scrape.missing && ls.Get(model.MetricNameLabel) == upMetric:
			missing = !hasSample(known, x.T, 1) // The interval may have a placeholder.
		case found && scrape.missing:
			// A large scrape may have been committed in part, without its report.
			missing = !hasSample(known, x.T-int64(scrape.delay), target.interval)
		case !found, x.IsStale(): // The other scrape does not end a series that only this node has seen.
			skipped := f.skipFailed && (isFailure(ls, x) || isPendingAlert(ls))
			length := times.interval
			if irregular && !isFailure(ls, x) { // A failure has the time of its scrape.
				length = min(length, duplicateWindow)
				start = x.T - length/2
			}
			missing = !skipped && !hasSample(known, start, length)
		}
		if missing {
			dst = append(dst, x)
		}
	}
	return dst
}

// isFailure reports whether a failed scrape writes the sample x to the series ls: a stale marker, or
// a zero in the scrape's report.
func isFailure(ls labels.Labels, x own.Sample) bool {
	if x.V != 0 || x.IsStale() {
		return x.IsStale()
	}
	name := ls.Get(model.MetricNameLabel)
	return name == upMetric || name == "scrape_samples_scraped" || name == "scrape_samples_post_metric_relabeling"
}
