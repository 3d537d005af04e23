// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/compaction"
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
	purgeSlack = compaction.Partition
)

// shortage holds the inputs of the decision to purge. Times are Unix milliseconds, and
// storage.NoTime stands for none.
type shortage struct {
	// The expired samples.
	oldest         int64 // The oldest local sample.
	expiredBefore  int64 // No later sample has expired.
	purgedBefore   int64 // No earlier expired sample is left.
	uploadedBefore int64
	uploadsStalled bool // The size limit no longer waits for uploads.
	undoable       bool // An undo window is open, so a purge should remove as little as possible.
	dropsBlocks    bool // A purge drops whole blocks, which needs no space for a rewrite.
	confirmed      bool // A majority still has the settings in effect.
	sincePurge     time.Duration

	// The samples that the retention time hides.
	hiddenBefore int64
	wholeBlocks  bool            // No other samples are hidden, so a purge must stop at the end of a block.
	blockEnds    blockspace.Ends // Of the leader. Only set with wholeBlocks.

	// The needs of a majority.
	sizeCutoff           int64
	sizeCutoffAfterPurge int64 // Only valid with majorityPurged.
	majorityPurged       bool  // A majority has finished the latest purge.
	majorityLow          bool

	// The needs of single voters.
	needs          []need
	requesterLow   bool // One of them is below --storage.min-free.
	purgeFellShort bool // The latest purge is known to have freed too little for one of them.
}

// need is a cutoff that a voter asks for, and the ends of the blocks that it would drop.
type need struct {
	cutoff    int64
	blockEnds blockspace.Ends
}

// decide returns either the time before which to purge, or the cutoff that the size limit may apply,
// or neither.
func (s shortage) decide() (purgeBefore, bySize int64) {
	purgeBefore, bySize = s.forMajority()
	requested := s.forRequests()
	if requested == storage.NoTime {
		return purgeBefore, bySize
	}
	if s.sizeCutoff == storage.NoTime { // A measured request is better than a blind step.
		return requested, storage.NoTime
	}
	return max(requested, purgeBefore), storage.NoTime
}

// forRequests returns the purge that single voters need. One voter is enough, because a majority has
// expired the samples, and because the cluster tolerates no failure while that voter is out.
func (s shortage) forRequests() int64 {
	from, end, left := s.expired(s.requesterLow)
	requested := storage.NoTime
	for _, n := range s.needs {
		if s.wholeBlocks {
			n.cutoff = n.blockEnds.Toward(n.cutoff, min(end, s.hiddenBefore))
		}
		requested = max(requested, n.cutoff)
	}
	switch {
	case requested == storage.NoTime, !s.confirmed, !left:
		return storage.NoTime
	case s.wholeBlocks:
		return after(from, requested)
	case requested > from:
		return s.limit(requested, end)
	case s.purgeFellShort: // A policy frees only a part of each block.
		return s.limit(s.step(from, end, s.requesterLow), end)
	}
	return storage.NoTime
}

// forMajority is like decide, for a majority that exceeds its size limit or has low disks.
func (s shortage) forMajority() (purgeBefore, bySize int64) {
	bySize = s.sizeCutoff
	reportsShortage := bySize != storage.NoTime || s.majorityLow
	if s.majorityPurged && reportsShortage {
		bySize = s.sizeCutoffAfterPurge
	}
	exceeded := bySize != storage.NoTime
	// A low disk shows the effect of a purge only after the next Raft snapshots.
	staysLow := s.majorityLow && s.sincePurge >= taskInterval
	needsSpace := exceeded || staysLow

	patience := purgeWait
	if s.majorityLow {
		patience = lowDiskPurgeWait
	}
	// The rewrites may never fit on the disks, whereas dropping whole blocks always works.
	givesUpWaiting := (exceeded || s.dropsBlocks) && s.sincePurge >= patience
	awaitsRewrites := !s.majorityPurged && !givesUpWaiting

	from, end, left := s.expired(s.majorityLow)
	switch {
	case !needsSpace, awaitsRewrites:
		return storage.NoTime, storage.NoTime
	case !left:
		return storage.NoTime, bySize
	case s.wholeBlocks && bySize <= s.hiddenBefore: // Otherwise the size limit drops all hidden samples.
		return s.wholeBlocksForMajority(from, min(end, s.hiddenBefore), bySize, staysLow)
	case exceeded && s.majorityLow:
		return end, storage.NoTime
	}
	return s.limit(max(s.step(from, end, s.majorityLow), bySize), end), storage.NoTime
}

// wholeBlocksForMajority is like forMajority, for the blocks that end in (from, end].
func (s shortage) wholeBlocksForMajority(from, end, sizeCutoff int64, staysLow bool) (purgeBefore, bySize int64) {
	before := min(sizeCutoff, end) // The size limit asks for the end of a block.
	if staysLow {
		step := max(s.step(from, end, true), s.blockEnds.AtLeast(from+1))
		before = max(before, s.blockEnds.AtMost(min(step, end)))
	}
	if before <= from {
		return storage.NoTime, sizeCutoff
	}
	return before, storage.NoTime
}

// after returns t if it is after from, and otherwise storage.NoTime.
func after(from, t int64) int64 {
	if t <= from {
		return storage.NoTime
	}
	return t
}

// expired returns the time range of the samples that may be purged, and whether it is worth a purge.
func (s shortage) expired(low bool) (from, end int64, left bool) {
	from, end = max(s.oldest, s.purgedBefore), s.expiredBefore
	awaitsUploads := s.undoable && !low && !s.uploadsStalled
	if awaitsUploads {
		end = min(end, s.uploadedBefore) // Hidden samples wait for their upload as long as live ones do.
	}
	anyExpired := from < end
	worthAnotherPurge := s.purgedBefore+purgeSlack <= end
	return from, end, anyExpired && worthAnotherPurge
}

// step returns the end of a purge whose effect cannot be predicted.
func (s shortage) step(from, end int64, low bool) int64 {
	steps := int64(purgeSteps)
	if low {
		steps = lowDiskPurgeSteps
	}
	return from + max((end-s.oldest)/steps, purgeSlack)
}

// limit returns before, or end if the expired samples in between are not worth keeping.
func (s shortage) limit(before, end int64) int64 {
	restIsNegligible := before+purgeSlack > end
	if !s.undoable || restIsNegligible {
		return end
	}
	return before
}
