// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	own "github.com/deucaliondb/deucalion/storage"
)

// appendMissing appends to dst the local samples of the series ls that known lacks. The backfill
// stores them, and rules read them until then. A sample counts as known if another is within half a
// scrape interval, because nodes scrape a target at slightly different times. skipFailed omits the
// samples of failed scrapes. dst may be local[:0].
func appendMissing(dst []own.Sample, ls labels.Labels, local, known []own.Sample, skipFailed bool) []own.Sample {
	tolerance := scrapeInterval(local, known) * 11 / 20 // With a margin for jitter.
	for _, x := range local {
		for len(known) > 0 && known[0].T < x.T-tolerance {
			known = known[1:]
		}
		isKnown := len(known) > 0 && known[0].T <= x.T+tolerance
		if isKnown || skipFailed && isFailure(ls, x) {
			continue
		}
		dst = append(dst, x)
	}
	return dst
}

// scrapeInterval estimates the interval in milliseconds as the median distance between two samples.
// The smallest distance would be too short after a late scrape, and the largest may span an outage.
// It assumes two seconds if there are too few samples.
func scrapeInterval(samples, fallback []own.Sample) int64 {
	const enough = 4
	if len(samples) < enough && len(fallback) >= enough {
		samples = fallback
	}
	if len(samples) < 2 {
		return 2000
	}
	gaps := make([]int64, 0, 32) // A constant capacity needs no allocation.
	for n, x := range samples[1:] {
		gaps = append(gaps, x.T-samples[n].T)
	}
	slices.Sort(gaps)
	return gaps[(len(gaps)-1)/2]
}

// isFailure reports whether a failed scrape writes the sample x to the series ls: a stale marker, or
// a zero in the scrape's report.
func isFailure(ls labels.Labels, x own.Sample) bool {
	if x.V != 0 || x.IsStale() {
		return x.IsStale()
	}
	name := ls.Get(model.MetricNameLabel)
	return name == "up" || name == "scrape_samples_scraped" || name == "scrape_samples_post_metric_relabeling"
}
