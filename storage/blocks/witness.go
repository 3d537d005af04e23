// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"math"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// This file has the shortcuts for label and series calls. They return no errors, because the caller
// falls back to the regular reads if they find nothing.

// Witnesses returns a function that returns the first series with the given value of a label, or 0
// if it finds none. The values must be passed in ascending order.
func (x *indexReader) Witnesses(name string) func(value string) storage.SeriesRef {
	find := x.FirstPostings(name)
	return func(value string) storage.SeriesRef {
		ref, _ := find(value)
		return ref
	}
}

// NameCache implements seriesutil.Prober.
func (x *indexReader) NameCache() (*seriesutil.NameCache, storage.SeriesRef) {
	return &x.block.names, math.MaxUint32
}

// SurelyHasSample reports whether a chunk of a series starts or ends in the closed range.
func (x *indexReader) SurelyHasSample(ref storage.SeriesRef, mint, maxt int64) (found bool) {
	err := x.ChunkTimes(ref, func(start, end int64) bool {
		found = mint <= start && start <= maxt || mint <= end && end <= maxt
		return !found && end < maxt
	})
	return found && err == nil
}
