// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	// maxStall is how long a shortage of space waits for stalled uploads. Uploads that make progress
	// free the space without a loss.
	maxStall = time.Hour
	// recordAfter is the shortest stall that is replicated. Shorter ones are ordinary uploads.
	recordAfter = time.Minute
)

// uploads is the state of the uploads at one log index.
type uploads struct {
	index uint64
	// hold is the highest cutoff that drops only samples that need no upload. It is math.MaxInt64 if
	// the cluster has no bucket.
	hold int64
	// position is the start of the oldest local samples that are not uploaded.
	position int64
	// due reports whether the two-hour range at position can be uploaded, which requires that it
	// has left the out-of-order window.
	due bool
}

// uploads reads the state of the uploads.
func (rc *controller) uploads(v votes) uploads {
	index, _ := rc.fsm.Applied() // Read first, so that the rest reflects at least this index.
	needed := rc.needed()
	if needed == math.MaxInt64 {
		if v.noBucket(kv.HistoryBlocks.Exists(rc.fsm)) {
			return uploads{index: index, hold: math.MaxInt64, position: math.MaxInt64}
		}
		// The other voters may have a bucket that Settings does not record yet.
		needed = math.MinInt64
	}
	// Time without local samples needs no upload. Letting the cutoff pass it sends imports of old
	// blocks straight to the bucket.
	decided := rc.fsm.AppendHorizon()
	oldest, _ := rc.fsm.StartTime() // Never fails.
	u := uploads{index: index, hold: max(needed, min(oldest, decided)), position: max(needed, oldest)}
	state := rc.fsm.RetentionState()
	if state.Times.Bucket != 0 { // The bucket would not keep the samples that have expired there too.
		u.hold = max(u.hold, rc.timeCutoff(state.KeptInBucket()))
	}
	u.due = u.position < decided && rangeEnd(u.position) <= decided
	return u
}

// rangeStart and rangeEnd return the bounds of the two-hour upload range that contains t.
func rangeStart(t int64) int64 {
	return compaction.Window(t, compaction.Partition) * compaction.Partition
}
func rangeEnd(t int64) int64 { return rangeStart(t) + compaction.Partition }

// stall is the replicated record of uploads that make no progress.
type stall struct {
	// Position is the last uploads.position. Only a higher one counts as progress.
	Position int64 `json:"position"`
	// Duration is how long an upload has been due without progress.
	Duration time.Duration `json:"duration_ns"`
	// SizeWaiting reports whether the size limit is exceeded and waits for uploads.
	SizeWaiting bool `json:"size_waiting"`
	// SizeDuration is the part of Duration during which SizeWaiting was set.
	SizeDuration time.Duration `json:"size_duration_ns"`
}

// stallTimer measures a stall by adding up the monotonic time between runs of the retention task.
// It does not depend on the wall clock, and time without a leader does not count.
type stallTimer struct {
	stall
	lastDue time.Time // Time of the previous run in this term, if an upload was due then.
}

func (t *stallTimer) observe(u uploads, sizeWaiting bool) {
	progressed := u.position > t.Position
	switch {
	case !u.due, progressed:
		t.stall = stall{}
	case !t.lastDue.IsZero():
		// Capped because the process may have been suspended.
		elapsed := min(time.Since(t.lastDue), 2*taskInterval)
		t.Duration += elapsed
		if sizeWaiting && t.SizeWaiting {
			t.SizeDuration += elapsed
		}
	}
	t.Position, t.SizeWaiting, t.lastDue = u.position, sizeWaiting, time.Time{}
	if u.due {
		t.lastDue = time.Now()
	}
}

// recordStall replicates the stall for the next leader and for the metrics of all nodes.
func (rc *controller) recordStall(ctx context.Context) error {
	if rc.stall.Duration < recordAfter && !rc.stall.SizeWaiting {
		return store(ctx, rc, stallKey, nil)
	}
	return store(ctx, rc, stallKey, &rc.stall.stall)
}
