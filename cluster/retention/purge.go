// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/plan"
)

const (
	// purgeSteps is the number of steps in which a shortage of space removes hidden samples, oldest
	// first. A node at its size limit exceeds it at every flush, and that must not cost all of them.
	// Low disks reject writes, so they take fewer steps.
	purgeSteps        = 32
	lowDiskPurgeSteps = 4
	// purgeWait is how long the size limit waits for the nodes to rewrite their blocks, and
	// lowDiskPurgeWait is the same while the cluster rejects writes.
	purgeWait        = time.Hour
	lowDiskPurgeWait = time.Minute
	// purgeSlack is the time span of expired samples, in milliseconds, that is not worth another
	// purge. It exceeds purgeWait, or samples would expire faster than slow nodes purge them.
	purgeSlack = plan.Partition
)

// purgedAttr is published by a node that has rewritten its blocks for the latest purge.
var purgedAttr = attribute.NewKey[purged]("purged")

type purged struct {
	Index uint64 `json:"index"`
	// SizeCutoff is like sizeCutoffAttr, but is known to have been measured after the purge.
	SizeCutoff int64 `json:"size_cutoff"`
}

// purgeFirst removes expired samples while the nodes are short of space. It returns the cutoff that
// the size limit may apply, which is storage.NoTime as long as expired samples are left.
func (rc *controller) purgeFirst(ctx context.Context, v votes, u uploads) (int64, error) {
	bySize, low := v.sizeCutoff(), v.disksLow()
	if rc.fsm.Settings().MinVersion < entry.KindPurge.Level() || bySize == storage.NoTime && !low {
		return bySize, nil
	}
	last, _, _ := kv.LastPurge.Get(rc.fsm)
	remaining, finished := v.afterPurge(last)
	waited := time.Since(rc.lastPurge)
	// A deferred cutoff drops whole blocks, so it need not wait for a rewrite that may never fit.
	_, deferred := rc.fsm.RetentionState().Deferred()
	switch {
	case finished:
		bySize = remaining
	case bySize == storage.NoTime && !deferred, waited < lowDiskPurgeWait, !low && waited < purgeWait:
		return storage.NoTime, nil
	}
	// A low disk shows the effect of a purge only after the next Raft snapshots.
	if bySize == storage.NoTime && (!low || waited < taskInterval) {
		return storage.NoTime, nil
	}
	before, ok := rc.nextPurge(last, bySize, low, u)
	if !ok {
		return bySize, nil
	}
	if _, err := rc.cluster.ProposeAsLeader(ctx, entry.EncodePurge(before)); err != nil {
		return storage.NoTime, fmt.Errorf("remove expired samples: %w", err)
	}
	rc.lastPurge = time.Now()
	if rc.fsm.RetentionState().Grace != nil {
		rc.logger.Warn("Removing hidden samples from the nodes during the undo window, because the retention size is exceeded or disk space is low",
			"before", formatCutoff(before))
	}
	return storage.NoTime, nil
}

// nextPurge returns the time before which to purge, if there are expired samples that the purge at
// the log index last has left.
func (rc *controller) nextPurge(last uint64, bySize int64, low bool, u uploads) (before int64, ok bool) {
	s := rc.fsm.RetentionState()
	oldest, _ := rc.fsm.StartTime() // Never fails.
	from, end := oldest, s.Hiding().HighestCutoff()
	if s.Grace != nil && !low && rc.stall.SizeDuration < sizeStall {
		end = min(end, u.hold) // Hidden samples wait for their upload as long as live ones do.
	}
	imported, _, _ := kv.LastImport.Get(rc.fsm)
	if done, found, _ := kv.PurgedBefore.Get(rc.fsm); found && imported < last {
		if from = max(from, done); end < done+purgeSlack {
			return 0, false
		}
	}
	if from >= end {
		return 0, false
	}
	steps := int64(purgeSteps)
	if low {
		steps = lowDiskPurgeSteps
	}
	step := max(from+max((end-oldest)/steps, purgeSlack), bySize)
	urgent := low && bySize != storage.NoTime
	if s.Grace == nil || urgent || step+purgeSlack > end {
		return end, true
	}
	return step, true
}

// afterPurge is like sizeCutoff, but only counts the voters that have finished the purge at a log
// index, which is 0 if there was none. It also reports whether they are a majority.
func (v votes) afterPurge(index uint64) (cutoff int64, finished bool) {
	if index == 0 {
		return v.sizeCutoff(), true
	}
	of := func(vote cluster.RetentionVote) purged { return purgedAttr.Get(vote.Report).Or(purged{}) }
	cutoff = v.atLeast(func(vote cluster.RetentionVote) int64 {
		if p := of(vote); p.Index == index {
			return p.SizeCutoff
		}
		return storage.NoTime
	})
	return cutoff, v.tally().Holds(func(vote cluster.RetentionVote) bool { return of(vote).Index == index })
}
