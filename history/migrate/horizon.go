// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	// replayPoll is how often the cutoff is read while the node replays its log.
	replayPoll = 5 * time.Millisecond
	// timesWait limits the wait for the replicated retention times, which a new leader may not
	// have recorded yet.
	timesWait = 3 * time.Second
)

// hasBucket reports whether samples older than the cutoff belong in object storage.
func (mg *Migrator) hasBucket(r imports.Retention) bool {
	return r.Uploads || mg.opts.FSM.Settings().Bucket
}

// horizon returns the time before which the cluster may have dropped samples, both on the nodes and
// in object storage. Samples that an undo window only hides are after the horizon, because importing
// them again after a revert would bring back deleted series.
func (mg *Migrator) horizon() int64 { return mg.horizonAt(mg.opts.FSM.Cutoff()) }

func (mg *Migrator) horizonAt(cutoff int64) int64 {
	hasBucket := mg.hasBucket(mg.opts.Imports.Retention())
	kept, recorded := keptInBucket(mg.opts.FSM.RetentionState(), time.Now())
	switch {
	case recorded && hasBucket:
		return min(cutoff, kept)
	case hasBucket:
		return min(cutoff, mg.bucketHorizon())
	case recorded && !mg.state.hasGap(kept):
		// A removed bucket keeps its samples during the undo window, but cannot receive any.
		return min(cutoff, kept)
	}
	return cutoff
}

// keptInBucket returns the time from which object storage keeps all samples, or false if s records no
// bucket.
func keptInBucket(s expiry.State, now time.Time) (from int64, recorded bool) {
	recorded = s.Times.Bucket != 0 || s.BucketRemoved()
	age := s.KeptInBucket()
	if age == expiry.Forever {
		return math.MinInt64, recorded
	}
	return now.Add(-age).UnixMilli(), recorded
}

// bucketHorizon returns the time before which object storage serves no samples.
func (mg *Migrator) bucketHorizon() int64 {
	if age := mg.opts.FSM.RetentionPolicy().Extend(mg.opts.FSM.Settings().BucketRetention); age > 0 {
		return time.Now().Add(-age).UnixMilli()
	}
	return math.MinInt64
}

// observeHorizon saves the state if the horizon has changed significantly.
func (mg *Migrator) observeHorizon(ctx context.Context) {
	// The cutoff may have risen and fallen again during a long import.
	peak, index := mg.opts.FSM.CutoffBeforeLowering()
	if index > mg.state.loweredAt {
		mg.state.Horizon, mg.state.loweredAt = max(mg.state.Horizon, mg.horizonAt(peak)), index
	}
	if mg.state.observe(mg.horizon(), time.Now().UnixMilli(), mg.savedHorizon) {
		mg.save(ctx)
	}
}

// cutoffObservation is a value of the retention cutoff, and the last log index at which it was
// seen.
type cutoffObservation struct {
	cutoff int64
	index  uint64
}

// awaitReady waits until the node is ready and knows the retention. It returns each value that the
// cutoff had just before it was lowered, followed by the current value. These peaks matter because,
// after a restart with a longer retention, the leader may lower the cutoff before the migration
// resumes.
func (mg *Migrator) awaitReady(ctx context.Context) (peaks []cutoffObservation) {
	last := cutoffObservation{cutoff: math.MinInt64}
	notReadyAt := time.Now()
	for done := false; !done && ctx.Err() == nil; timeutil.Sleep(ctx, replayPoll) {
		if mg.opts.Cluster.Ready() != nil {
			notReadyAt = time.Now()
		} else {
			done = mg.opts.Imports.Retention().Known || time.Since(notReadyAt) > timesWait
		}
		index, _ := mg.opts.FSM.Applied()
		cutoff := mg.opts.FSM.Cutoff()
		if cutoff < last.cutoff {
			peaks = append(peaks, last)
		}
		last = cutoffObservation{cutoff, index}
	}
	// Polling misses an entry that was applied before the migration started.
	cutoff, index := mg.opts.FSM.CutoffBeforeLowering()
	return append(peaks, cutoffObservation{cutoff, index}, last)
}

// resume loads the state, and accounts for the samples that expired after it was saved.
func (mg *Migrator) resume(peaks []cutoffObservation) {
	mg.load()
	_, mg.state.loweredAt = mg.opts.FSM.CutoffBeforeLowering()
	r := mg.opts.Imports.Retention()
	mg.upgradeHorizon(r)
	if mg.hasBucket(r) || mg.opts.FSM.RetentionState().BucketRemoved() {
		return
	}
	if mg.state.loweredAt > mg.state.Index { // The peaks are exact, so the downtime needs no estimate.
		mg.state.ObservedAt = time.Now().UnixMilli()
	}
	for _, p := range peaks {
		if p.index > mg.state.Index {
			mg.state.expire(p.cutoff)
		}
	}
}
