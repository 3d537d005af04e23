// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"math"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// smoothedSelector is an instant selector with the modifier smoothed. The engine evaluates it
// without the sample limit and without checkpoints, so its points must be reserved in advance.
type smoothedSelector struct {
	series          []storage.Series
	steps, interval float64 // interval is in milliseconds
}

// smoothedBytes reads the series of s, because short-lived series have points at only a few steps.
func (p *plan) smoothedBytes(s smoothedSelector) (bytes float64) {
	reach := max(float64(p.statement.LookbackDelta.Milliseconds()), s.interval)
	var it chunkenc.Iterator
	for i := 0; i < len(s.series) && p.ctx.Err() == nil; i++ {
		p.task.Yield(p.ctx)
		it = s.series[i].Iterator(it)
		covered, previous, pointBytes := 0.0, math.Inf(-1), int64(engineSampleBytes)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			t := float64(it.AtT())
			covered, previous = covered+min(t-previous, reach), t
			pointBytes = max(pointBytes, admission.SampleBytes(it, kind))
		}
		bytes += min(s.steps, covered/s.interval) * float64(pointBytes)
	}
	return bytes
}
