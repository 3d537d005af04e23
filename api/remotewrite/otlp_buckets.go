// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"github.com/prometheus/prometheus/model/histogram"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

// sparseBuckets is one side of an exponential histogram, carried past Prometheus's translator. The
// translator grows its result bucket by bucket, which is a large part of a request's garbage.
type sparseBuckets struct {
	spans  []histogram.Span
	deltas []int64
}

// takeBuckets removes the buckets from b, unless the translator has to merge them. It returns the
// layout that the translator would give them, which omits runs of more than two empty buckets, but
// never the last bucket.
func takeBuckets(b pmetric.ExponentialHistogramDataPointBuckets, scale int32) sparseBuckets {
	counts := b.BucketCounts()
	n := counts.Len()
	if n == 0 || scale > histogram.ExponentialSchemaMax {
		return sparseBuckets{}
	}
	spans, deltas := []histogram.Span{{Offset: b.Offset() + 1}}, make([]int64, 0, n)
	var previous int64
	next := 0 // The first bucket that is neither converted nor omitted.
	for i := range n {
		if counts.At(i) == 0 && i < n-1 {
			continue
		}
		if i-next > 2 {
			spans, next = append(spans, histogram.Span{Offset: int32(i - next)}), i
		}
		for ; next <= i; next++ {
			count := int64(counts.At(next))
			deltas, previous = append(deltas, count-previous), count
			spans[len(spans)-1].Length++
		}
	}
	counts.FromRaw(nil)
	return sparseBuckets{spans, deltas}
}
