// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// Fractions of the memory limit.
const (
	// heapShare is what the live heap may use. The rest is for garbage, stacks and the runtime.
	// With less, the garbage collector would run continuously.
	heapShare = 0.83
	// criticalShare is the live heap at which work is aborted regardless of its allowance.
	criticalShare = 0.9
	// overfullShare is more than the runtime lets the heap grow to while the collector keeps up.
	overfullShare = 0.95
)

// baseBytes is the live heap of an idle node.
const baseBytes = 16 << 20

// The fractions below apply to the usable memory, which is heapShare of the limit less the memory
// that no consumer reports. retainedShare and the guaranteed shares add up to 1. retainedShare is
// as high as it takes to hold as many series as Prometheus; check a change with "make memory".
const retainedShare = 0.77

// share bounds the allowance of a consumer.
type share struct{ guaranteed, max float64 }

var shares = [numConsumers]share{
	Series:      {max: retainedShare},
	HATracker:   {max: retainedShare},
	Metadata:    {max: 0.12},
	Exemplars:   {max: 0.5},
	ScrapeCache: {max: retainedShare / 2},

	Samples: {guaranteed: 0.11, max: 0.3},

	Requests: {guaranteed: 0.04, max: 1},
	Scrapes:  {guaranteed: 0.04, max: 1},
	Queries:  {guaranteed: 0.04, max: 1},

	// The cache needs up to a second to shrink, so it must fit between heapShare and criticalShare.
	ResultCache: {max: 0.08},
}

// cacheThreshold is the usage of all consumers from which the result cache shrinks.
const cacheThreshold = 0.7

// Fractions of the pool for retained data.
const (
	overdraftShare   = 0.15 // See Policy.OverdraftAllowance.
	discardableShare = 0.2  // See Policy.DiscardableAllowance.
	discardThreshold = 0.6  // Discardable data is kept only while the pool is less full than this.
)

// LimitFor returns the memory limit at which the consumers of an idle node may hold the given bytes
// together. It keeps the tests of consumers independent of the constants above.
func LimitFor(usable int64) int64 {
	return int64(float64(usable+baseBytes)/heapShare) + 1
}
