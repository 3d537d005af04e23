// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// purgeFirst removes expired samples while the nodes are short of space. It returns the cutoff that
// the size limit may apply, which is storage.NoTime as long as expired samples are left.
func (rc *controller) purgeFirst(ctx context.Context, v votes, u uploads) (int64, error) {
	s := rc.shortage(v, u)
	before, bySize := s.decide()
	if before == storage.NoTime {
		rc.logKeptBlock(s)
		return bySize, nil
	}
	if _, err := rc.cluster.Requests.ProposeAsLeader(ctx, entry.EncodePurge(before)); err != nil {
		return storage.NoTime, fmt.Errorf("remove expired samples: %w", err)
	}
	rc.lastPurge = time.Now()
	if rc.fsm.RetentionState().Grace != nil {
		rc.logger.Warn("Removing hidden samples from the nodes during the undo window, because the retention size is exceeded or disk space is low",
			"before", formatCutoff(before))
	}
	return storage.NoTime, nil
}

// logKeptBlock tells the operator, once per block, why the hidden samples free no more space.
func (rc *controller) logKeptBlock(s shortage) {
	end := s.blockEnds.AtLeast(s.oldest + 1)
	partlyHidden := s.oldest < s.hiddenBefore && s.hiddenBefore < end && end != math.MaxInt64
	low := s.majorityLow || s.requesterLow
	if !low || !partlyHidden || end == rc.keptBlock {
		return
	}
	rc.keptBlock = end
	rc.logger.Warn("Disk space is low, but the oldest block has not expired entirely; shorten the retention past its end to free it",
		"block_end", formatCutoff(end), "expired_before", formatCutoff(s.hiddenBefore))
}

// hidesByTimeOnly reports whether the retention time hides samples, and no rule of the policy does.
// Such samples are freed only with their whole block, whereas a rule causes a rewrite.
func hidesByTimeOnly(s expiry.State) bool {
	_, deferred := s.Deferred()
	changed := slices.ContainsFunc(s.Previous(), func(old expiry.Previous) bool { return old.Policy.Hash() != s.Policy.Hash() })
	ruleHides := len(s.Policy) > 0 && (changed || s.Policy.HasDefault())
	return deferred && !ruleHides
}

// shortage gathers the inputs of the decision to purge.
func (rc *controller) shortage(v votes, u uploads) shortage {
	state := rc.fsm.RetentionState()
	s := shortage{
		undoable: state.Grace != nil, expiredBefore: state.Hiding().HighestCutoff(), purgedBefore: storage.NoTime,
		uploadedBefore: u.hold, uploadsStalled: rc.stall.SizeDuration >= maxStall,
		sizeCutoff: v.sizeCutoff(), majorityLow: v.disksLow(), sincePurge: time.Since(rc.lastPurge),
	}
	s.oldest, _ = rc.fsm.StartTime() // Never fails.
	deferred, dropsBlocks := state.Deferred()
	s.dropsBlocks, s.hiddenBefore, s.wholeBlocks = dropsBlocks, deferred.Cutoff, hidesByTimeOnly(state)
	if s.wholeBlocks {
		s.blockEnds = blockspace.EndsOf(rc.fsm.Storage().BlockMetas(), rc.fsm.Cutoff())
	}
	times, confirmed := v.settings().Times(state.Times, state.Policy)
	s.confirmed = confirmed && times == state.Times && !rc.paused

	last, _, _ := kv.LastPurge.Get(rc.fsm)
	imported, _, _ := kv.LastImport.Get(rc.fsm)
	before, found, _ := kv.PurgedBefore.Get(rc.fsm)
	importedSincePurge := imported >= last // The import may have added expired samples.
	if found && !importedSincePurge {
		s.purgedBefore = before
	}
	s.sizeCutoffAfterPurge, s.majorityPurged = v.afterPurge(last)

	_, leaderPurged := rc.fsm.FinishedPurge()
	for _, r := range v.requesters() {
		s.needs = append(s.needs, need{r.Cutoff, r.BlockEnds})
		// A low follower is behind, and also needs space for the blocks that it has missed.
		leaderCutoff, leaderExceeds := rc.fsm.Storage().CutoffForSize(r.MaxBytes)
		needsSnapshot := r.critical || r.applied+1 < rc.cluster.FirstLogIndex()
		if leaderExceeds && (needsSnapshot || !s.wholeBlocks) {
			s.needs = append(s.needs, need{leaderCutoff, s.blockEnds})
		}
		requesterStillShort := r.Purged == last
		leaderStillTooLarge := leaderPurged && leaderExceeds
		s.purgeFellShort = s.purgeFellShort || requesterStillShort || leaderStillTooLarge
		s.requesterLow = s.requesterLow || r.low
	}
	return s
}

// afterPurge is like sizeCutoff, but only counts the voters that have finished the purge at a log
// index, which is 0 if there was none. It also reports whether they are a majority.
func (v votes) afterPurge(index uint64) (cutoff int64, finished bool) {
	if index == 0 {
		return v.sizeCutoff(), true
	}
	of := func(vote settings.RetentionVote) protocol.Purged {
		return protocol.PurgedAttr.Get(vote.Report).Or(protocol.Purged{})
	}
	cutoff = v.atLeast(func(vote settings.RetentionVote) int64 {
		p := of(vote)
		if p.Index == index {
			return p.SizeCutoff
		}
		return storage.NoTime
	})
	return cutoff, v.tally().Holds(func(vote settings.RetentionVote) bool { return of(vote).Index == index })
}
