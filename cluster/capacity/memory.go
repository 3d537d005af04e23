// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// pressureThreshold is the fraction of the memory limit above which the live heap causes new
	// series to be rejected.
	pressureThreshold = 0.7
	// pressureDelay is how long the live heap must stay above the threshold, so that the
	// short-lived memory of a query does not count.
	pressureDelay = 3 * time.Second
	// forceGCInterval is the longest time between garbage collections while the heap is above the
	// threshold. An idle process would otherwise not update its live heap size for two minutes.
	forceGCInterval = 5 * time.Second
)

// heapMonitor detects that the process is low on memory, regardless of the cause.
type heapMonitor struct {
	underPressure atomic.Bool

	// Used only by the goroutine that calls sample.
	aboveSince time.Time // When the heap exceeded pressureThreshold, or zero if it is below.
	cycles     uint64
	lastGC     time.Time
}

func (h *heapMonitor) sample(now time.Time) {
	live, cycles := memory.Live()
	if cycles != h.cycles {
		h.cycles, h.lastGC = cycles, now
	}
	if float64(live) < pressureThreshold*float64(memory.Limit()) {
		h.aboveSince = time.Time{}
		h.underPressure.Store(false)
		return
	}
	if h.aboveSince.IsZero() {
		h.aboveSince = now
	}
	h.underPressure.Store(now.Sub(h.aboveSince) >= pressureDelay)
	if now.Sub(h.lastGC) > forceGCInterval {
		runtime.GC()
	}
}

// Auto is the series limit that derives a node's capacity from its memory limit.
const Auto = -1

// Memory requirements of a node, in bytes. A series with typical labels takes 500 bytes in the
// series table and the memtable, and a third more during a flush. Its unflushed samples take about
// as much again; see storage.Options.FreezeSamples. The rest is headroom for queries, requests and
// garbage.
const (
	// baseBytes is the memory that a node needs with no series.
	baseBytes = 60 << 20
	// bytesPerSeries is the memory budget for a series with typical labels.
	bytesPerSeries = 2400
	// labelsShare is the fraction of the memory above baseBytes that labels may take. It is small
	// because labels are stored twice and are also indexed.
	labelsShare = 0.14
)

// localCapacity returns this node's capacity for the given value of --storage.max-series.
func localCapacity(series int64) NodeCapacity {
	limit := memory.Limit()
	if series == 0 || limit == math.MaxInt64 {
		return NodeCapacity{Series: max(series, 0)}
	}
	free := max(limit-baseBytes, limit/4)
	o := NodeCapacity{Series: series, LabelBytes: int64(float64(free) * labelsShare)}
	if series == Auto {
		o.Series = free / bytesPerSeries
	}
	return o
}
