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
func (a *Migrator) hasBucket(r imports.Retention) bool {
	return r.Uploads || a.opts.FSM.Settings().Bucket
}

// horizon returns the time before which the cluster keeps no samples, neither on the nodes nor in
// object storage. It ignores a pending size limit, because that estimate moves in both directions.
func (a *Migrator) horizon() int64 {
	r := a.opts.Imports.Retention()
	if a.hasBucket(r) {
		return min(r.Agreed, a.bucketHorizon())
	}
	return r.Agreed
}

// bucketHorizon returns the time before which object storage keeps no samples.
func (a *Migrator) bucketHorizon() int64 {
	if age := a.opts.FSM.Settings().BucketRetention; age > 0 {
		return time.Now().Add(-age).UnixMilli()
	}
	return math.MinInt64
}

// observeHorizon saves the state if the horizon has changed significantly.
func (a *Migrator) observeHorizon(ctx context.Context) {
	if a.state.observe(a.horizon(), time.Now().UnixMilli(), a.savedHorizon) {
		a.save(ctx)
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
func (a *Migrator) awaitReady(ctx context.Context) (peaks []cutoffObservation) {
	last := cutoffObservation{cutoff: math.MinInt64}
	notReadyAt := time.Now()
	for done := false; !done && ctx.Err() == nil; cluster.Sleep(ctx, replayPoll) {
		if a.opts.Cluster.Ready() != nil {
			notReadyAt = time.Now()
		} else {
			done = a.opts.Imports.Retention().Known || time.Since(notReadyAt) > votesWait
		}
		index, _ := a.opts.FSM.Applied()
		cutoff := a.opts.FSM.Cutoff()
		if cutoff < last.cutoff {
			peaks = append(peaks, last)
		}
		last = cutoffObservation{cutoff, index}
	}
	return append(peaks, last)
}

// resume loads the state, and accounts for the samples that expired after it was saved.
func (a *Migrator) resume(peaks []cutoffObservation) {
	a.load()
	if a.hasBucket(a.opts.Imports.Retention()) {
		return
	}
	for _, p := range peaks {
		if p.index > a.state.Index {
			a.state.expire(p.cutoff)
		}
	}
}
