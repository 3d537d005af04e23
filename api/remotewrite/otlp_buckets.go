// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"github.com/prometheus/prometheus/model/histogram"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

// denseBuckets is one side of an exponential histogram, carried past Prometheus's translator. The
// translator grows its result bucket by bucket, which is a large part of a request's garbage.
type denseBuckets struct {
	offset int32
	counts []uint64
}

// takeBuckets removes the buckets from b, unless the translator has to merge them.
func takeBuckets(b pmetric.ExponentialHistogramDataPointBuckets, scale int32) denseBuckets {
	if scale > histogram.ExponentialSchemaMax || b.BucketCounts().Len() == 0 {
		return denseBuckets{}
	}
	taken := denseBuckets{b.Offset(), b.BucketCounts().AsRaw()}
	b.BucketCounts().FromRaw(nil)
	return taken
}

// convert returns the layout that the translator gives the buckets. It omits runs of more than two
// empty buckets, but never the last bucket.
func (b denseBuckets) convert() (spans []histogram.Span, deltas []int64) {
	spans, deltas = []histogram.Span{{Offset: b.offset + 1}}, make([]int64, 0, len(b.counts))
	var previous int64
	next := 0 // The first bucket that is neither converted nor omitted.
	for i, count := range b.counts {
		if count == 0 && i < len(b.counts)-1 {
			continue
		}
		if i-next > 2 {
			spans, next = append(spans, histogram.Span{Offset: int32(i - next)}), i
		}
		for ; next <= i; next++ {
			n := int64(b.counts[next])
			deltas, previous = append(deltas, n-previous), n
			spans[len(spans)-1].Length++
		}
	}
	return spans, deltas
}
