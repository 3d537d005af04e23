// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"context"
	"runtime"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
)

// MemoryPolicy returns a policy for an otherwise idle node whose consumers may use about the given
// bytes together.
func MemoryPolicy(usable int64) *memory.Policy {
	return memory.NewWithHeap(fakeheap.Empty(memory.LimitFor(usable)))
}

// LiveHeap returns the live heap of the process, without the contents of any sync.Pool.
func LiveHeap() int64 {
	for range 4 { // Two empty the pools. Only then can cleanups release the caches of earlier tests.
		runtime.GC()
	}
	bytes, _ := memory.Live()
	return bytes
}

// DiscardingAppendable accepts all samples and stores nothing.
type DiscardingAppendable struct{}

func (d DiscardingAppendable) AppenderV2(context.Context) storage.AppenderV2 { return d }
func (DiscardingAppendable) Commit() error                                   { return nil }
func (DiscardingAppendable) Rollback() error                                 { return nil }

func (DiscardingAppendable) Append(_ storage.SeriesRef, ls labels.Labels, _, _ int64, _ float64,
	_ *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	return storage.SeriesRef(ls.Hash() | 1), nil
}
