// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Prometheus's queue limits the number of its samples and not their size, so it could hold gigabytes
// of histograms with very many buckets. A feed therefore drains its queue whenever it has enqueued
// too many of those. Ordinary histograms do not count, because a drain costs throughput.

const (
	// ordinarySampleBytes is the decoded size of a histogram of about 500 buckets.
	ordinarySampleBytes = 4 << 10
	// The bytes beyond that size may reach 1/excessDivisor of the memory limit, or maxExcessBytes.
	excessDivisor  = 64
	maxExcessBytes = 32 << 20
)

// excessBytes returns by how much the samples of added exceed ordinarySampleBytes.
func excessBytes(added *fsm.Added) (excess int64) {
	histograms := entry.Samples{Histograms: added.Histograms, FloatHistograms: added.FloatHistograms}
	for _, x := range histograms.All() {
		excess += int64(max(entry.DecodedBytes(x)-ordinarySampleBytes, 0))
	}
	return excess
}

// awaitRoom waits until the queue can afford the histograms of added.
func (f *feed) awaitRoom(ctx context.Context, added *fsm.Added) {
	excess := excessBytes(added)
	if excess == 0 {
		return
	}
	limit := min(f.shipper.opts.FSM.Memory().Limit()/excessDivisor, maxExcessBytes)
	if f.excessBytes+excess > limit {
		_, _ = f.queue.drain(ctx) // It fails only once the feed stops.
		f.excessBytes = 0
	}
	f.excessBytes += excess
}
