// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package adopt

import (
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
)

const (
	// replayPoll is how often the cutoff is read while the node replays its log.
	replayPoll = 5 * time.Millisecond
	// votesWait limits the wait for the other voters' retention settings, because earlier releases
	// do not publish them.
	votesWait = 3 * time.Second
)

// hasBucket reports whether samples older than the cutoff belong in object storage.
func (mg *Migrator) hasBucket(r imports.Retention) bool {
	return r.Uploads || mg.opts.FSM.Settings().Bucket
}

// horizon returns the time before which the cluster keeps no samples, neither on the nodes nor in
// object storage. It ignores a pending size limit, because that estimate moves in both directions.
func (mg *Migrator) horizon() int64 {
	r := mg.opts.Imports.Retention()
	if mg.hasBucket(r) {
		return min(r.Agreed, mg.bucketHorizon())
	}
	return r.Agreed
}

// bucketHorizon returns the time before which object storage keeps no samples.
func (mg *Migrator) bucketHorizon() int64 {
	if age := mg.opts.FSM.RetentionPolicy().Extend(mg.opts.FSM.Settings().BucketRetention); age > 0 {
		return time.Now().Add(-age).UnixMilli()
	}
	return math.MinInt64
}

// observeHorizon saves the state if the horizon has changed significantly.
func (mg *Migrator) observeHorizon(ctx context.Context) {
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
	for done := false; !done && ctx.Err() == nil; cluster.Sleep(ctx, replayPoll) {
		if mg.opts.Cluster.Ready() != nil {
			notReadyAt = time.Now()
		} else {
			done = mg.opts.Imports.Retention().Known || time.Since(notReadyAt) > votesWait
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
	if mg.hasBucket(mg.opts.Imports.Retention()) {
		return
	}
	for _, p := range peaks {
		if p.index > mg.state.Index {
			mg.state.expire(p.cutoff)
		}
	}
}
