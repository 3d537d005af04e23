// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// isFailure reports whether the current sample of the series ls is one that a failed scrape writes:
// a stale marker, or a zero in the scrape's report. Any other sample of the same scrape beats it.
func isFailure(ls labels.Labels, it chunkenc.Iterator, kind chunkenc.ValueType) bool {
	if kind != chunkenc.ValFloat {
		_, h := it.AtFloatHistogram(nil)
		return value.IsStaleNaN(h.Sum)
	}
	_, v := it.At()
	if v != 0 {
		return value.IsStaleNaN(v)
	}
	name := ls.Get(model.MetricNameLabel)
	return name == "up" || name == "scrape_samples_scraped" || name == "scrape_samples_post_metric_relabeling"
}

// successIterator skips failures in Next.
type successIterator struct {
	chunkenc.Iterator
	labels labels.Labels
}

func (it successIterator) Next() chunkenc.ValueType {
	kind := it.Iterator.Next()
	for kind != chunkenc.ValNone && isFailure(it.labels, it.Iterator, kind) {
		kind = it.Iterator.Next()
	}
	return kind
}
