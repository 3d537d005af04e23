// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// maxWindowSkew is how far the end of an undo window may be beyond its expected time before it is
// attributed to a wrong clock.
const maxWindowSkew = 24 * time.Hour

// updateState replicates the retention policy and times of a majority, and advances their cutoffs.
// Without a majority the policy in effect is paused: it keeps its cutoffs, and no more samples expire.
func (rc *controller) updateState(ctx context.Context, v votes) error {
	have := rc.fsm.RetentionState()
	p, active, fetchErr := rc.agreedPolicy(ctx, v, have.Policy)
	rc.logPause(v, have.Policy, active)
	times, confirmed := v.settings().Times(have.Times, p)
	if !times.Known() {
		rc.hasWaited = true
		return fetchErr
	}
	newTimes := times != have.Times
	newPolicy := p.Hash() != have.Policy.Hash()
	changed := newTimes || newPolicy
	firstTimes := newTimes && !have.Times.Known()
	switch {
	case firstTimes && newPolicy:
		have.Times = rc.unrecordedTimes(times.Usual(p))
	case firstTimes:
		have.Times = rc.unrecordedTimes(times)
	}
	next := rc.nextState(have, p, times, changed, active && confirmed)
	_, never := rc.cluster.Newest()
	newest := min(rc.fsm.MaxTime(), never.UnixMilli())
	needsEntry := changed || !sameUndoWindow(have, next) || cutoffsOutdated(have, next, newest, active)
	if !needsEntry {
		return fetchErr
	}
	if err := rc.replicate(ctx, v, have, next, changed); err != nil {
		return fmt.Errorf("replicate the retention settings: %w", err)
	}
	if changed {
		rc.logChange(have, next)
	} else if endsUndoWindow(have, next) {
		rc.logger.Info("The undo window of a change of the retention has ended; its hidden samples are now removed", "policy", expiry.Name(p.Hash()))
	}
	return fetchErr
}

// nextState returns the state that the settings p and t should have now. An undo window ends only
// while a majority confirms them.
func (rc *controller) nextState(have expiry.State, p expiry.Policy, t expiry.Times, changed, confirmed bool) expiry.State {
	// One wrong clock must neither expire samples early nor shorten the window.
	sure, never := rc.cluster.Newest()
	now, latest := sure.Add(-peers.MaxAhead).UnixMilli(), never.Add(-peers.MaxAhead)
	// A node that has lost its flags shortens the window together with the retention.
	window := max(have.Times.UndoWindow, t.UndoWindow)
	previous := slices.Clone(have.Previous())
	opensWindow := changed && window > 0
	switch {
	case opensWindow:
		previous = have.ReplacedBy(p, t, latest.Add(window).UnixMilli())
	case confirmed:
		hasEnded := func(old expiry.Previous) bool { return old.Until <= now }
		previous = slices.DeleteFunc(previous, hasEnded)
		lastEnd := latest.Add(max(window, have.LongestUndoWindow())).UnixMilli()
		for i := range previous {
			setByWrongClock := previous[i].Until > lastEnd+maxWindowSkew.Milliseconds()
			if setByWrongClock {
				previous[i].Until = lastEnd
			}
		}
	}
	return expiry.NewState(p, t, previous, min(rc.fsm.MaxTime(), now))
}

// sameUndoWindow reports whether two states with the same settings differ only in their cutoffs.
func sameUndoWindow(a, b expiry.State) bool {
	x, _ := a.Deferred()
	y, _ := b.Deferred()
	sameEnd := func(a, b expiry.Previous) bool { return a.Until == b.Until }
	return x.Retention == y.Retention && slices.EqualFunc(a.Previous(), b.Previous(), sameEnd)
}

// endsUndoWindow reports whether next protects the samples of fewer replaced settings than have.
func endsUndoWindow(have, next expiry.State) bool {
	return len(next.Previous()) < len(have.Previous())
}

// cutoffsOutdated reports whether the cutoffs of next should replace those of have. Both states
// must have the same settings and undo window. newest is the latest plausible sample time.
func cutoffsOutdated(have, next expiry.State, newest int64, active bool) bool {
	hiding := have.Hiding()
	// After clocks that were ahead have been corrected, the old cutoffs could hide new samples.
	clocksWereAhead := isAhead(hiding, hiding.At(newest))
	if clocksWereAhead {
		return true
	}
	return active && isAhead(next.Hiding(), hiding)
}

// isAhead reports whether a cutoff of a is at least cutoffStep above that of the same rule in b.
func isAhead(a, b expiry.Policy) bool {
	for i := range a {
		if a[i].Cutoff >= b[i].Cutoff+cutoffStep.Milliseconds() {
			return true
		}
	}
	return false
}

// replicate commits the step from one state to the next. changed is set if their settings differ.
func (rc *controller) replicate(ctx context.Context, v votes, have, next expiry.State, changed bool) error {
	// The cutoff must take over from the deferred one first, or samples would reappear in between.
	if endsUndoWindow(have, next) {
		deferred, _ := have.Deferred()
		u := rc.uploads(v)
		removableBefore := rc.timeCutoff(next.KeptLocally(true))
		to := min(deferred.Cutoff, removableBefore, u.hold)
		if to > rc.fsm.Cutoff() {
			if err := rc.raise(ctx, to, u); err != nil {
				return err
			}
		}
	}
	continues := !changed && next.Grace != nil
	_, err := rc.cluster.Requests.ProposeAsLeader(ctx, entry.EncodeRetention(entry.Retention{State: next, Continues: continues}))
	return err
}

// removalAges returns the ages at which the nodes may drop samples that are uploaded or need no
// upload, and samples whose upload has stalled. Both are expiry.Forever without a majority.
func (rc *controller) removalAges(v votes) (uploaded, stalled time.Duration) {
	agreed, s := v.settings().Time.Age(), rc.fsm.RetentionState()
	if !rc.fsm.Settings().Bucket {
		agreed = s.Policy.Extend(agreed)
	}
	if agreed == 0 {
		return expiry.Forever, expiry.Forever
	}
	if !s.Times.Known() {
		// Until the state records the times, only the samples show that one was shortened.
		s.Times, _ = v.settings().Times(s.Times, s.Policy)
		earlier := rc.unrecordedTimes(s.Times).Local
		keepsEarlierTime := s.Times.UndoWindow > 0 && awaitsUndoWindow(rc.fsm, earlier)
		if keepsEarlierTime {
			s.Times.Local = earlier
		}
	}
	// With a bucket, the nodes may also keep samples that are not hidden, which no purge removes.
	deferred, _ := s.Deferred()
	oldest, _ := rc.fsm.StartTime() // Never fails.
	hiddenArePurged := deferred.Cutoff < min(oldest, rc.fsm.MaxTime())+purgeSlack
	uploaded, stalled = max(agreed, s.KeptLocally(true)), max(agreed, s.KeptLocally(false))
	hasBucket := s.Times.Bucket != 0
	yieldsToShortage := hasBucket && hiddenArePurged
	switch {
	case yieldsToShortage && v.disksLow():
		return agreed, agreed
	case yieldsToShortage && len(v.requesters()) > 0:
		return agreed, stalled
	}
	return uploaded, stalled
}

// logChange logs new settings, with a warning if they can expire samples earlier.
func (rc *controller) logChange(old, next expiry.State) {
	logger := rc.logger.With("policy", expiry.Name(next.Policy.Hash()), "previous", expiry.Name(old.Policy.Hash()))
	if next.Policy.Hash() != old.Policy.Hash() {
		logger.Info("A new retention policy is in effect")
	}
	if old.Times.Known() && next.Times != old.Times {
		rc.logger.Info("New retention times are in effect", "times", next.Times, "previous", old.Times)
	}
	reverted := slices.ContainsFunc(old.Previous(), func(p expiry.Previous) bool {
		return p.Policy.Hash() == next.Policy.Hash() && (p.Times == next.Times || !p.Times.Known())
	})
	changes, hiddenBefore := next.Policy.Reductions(old.Policy), next.Hiding().HighestCutoff()
	before, after := old.Times.Usual(old.Policy), next.Times.Usual(next.Policy)
	if after.Longest() < before.Longest() {
		changes = append(changes, after.Reductions(before)...)
		hiddenBefore = max(hiddenBefore, rc.timeCutoff(after.Longest()))
	}
	logger = logger.With("changes", strings.Join(changes, "; "),
		"from", formatCutoff(rc.timeCutoff(old.Times.Longest())), "to", formatCutoff(hiddenBefore))

	const event = "The new retention settings can expire samples earlier"
	switch previous := next.Previous(); {
	case reverted:
		// If that hides samples in turn, each node warns once it has counted them.
		rc.logger.Info("The retention settings were reverted within the undo window")
	case len(changes) == 0:
	case max(old.Times.UndoWindow, next.Times.UndoWindow) == 0:
		logger.Warn(event + ", and expired samples cannot be recovered because --storage.retention.undo-window is 0")
	case len(previous) > 0:
		logger.Warn(event+"; if this is not intended, revert them on all nodes within the undo window",
			"undo_until", formatCutoff(previous[len(previous)-1].Until))
	}
}
