// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Hold protects the last backup before a loss of samples from pruning, for one undo window.
//
// Each manifest passes its holds on to the next one. They do not follow the cluster's own window,
// because the backup matters most when that window has ended early.
type Hold struct {
	Backup string    `json:"backup"`
	Until  time.Time `json:"until"`
	// Reason is the event after the backup, such as "samples were deleted".
	Reason string `json:"reason"`
}

// holdOn returns the hold that b records for the named backup.
func (b *Backup) holdOn(name string) (Hold, bool) {
	i := slices.IndexFunc(b.Holds, func(h Hold) bool { return h.Backup == name })
	if i < 0 {
		return Hold{}, false
	}
	return b.Holds[i], true
}

// addHolds records the holds that have not ended, and adds one for the previous backup if that has
// samples which the cluster has since lost ahead of time.
func (t *backupRun) addHolds(ctx context.Context) error {
	b := t.backup
	add := func(h Hold) {
		_, held := b.holdOn(h.Backup)
		inEffect := h.Until.After(b.Time)
		if inEffect && !held {
			b.Holds = append(b.Holds, h)
		}
	}
	var complete, partial *Backup
	for _, old := range t.existing {
		if !b.follows(old) {
			continue
		}
		for _, h := range old.Holds {
			add(h)
		}
		switch {
		case old.isPartial() && (partial == nil || old.follows(partial)):
			partial = old
		case !old.isPartial() && (complete == nil || old.follows(complete)):
			complete = old
		}
	}
	// The complete backup has already been compared with it. Another comparison would renew its hold
	// for ever.
	if partial != nil && complete != nil && complete.follows(partial) {
		partial = nil
	}
	if b.isPartial() { // It replaces no complete backup.
		complete = nil
	}
	for _, previous := range []*Backup{complete, partial} {
		if previous == nil {
			continue
		}
		reason, err := t.lossSince(ctx, previous)
		if err != nil {
			return err
		}
		if reason != "" {
			add(Hold{Backup: previous.Name(), Until: holdEnd(previous, b), Reason: reason})
		}
	}
	return nil
}

// lossSince returns why the new backup lacks samples of an old one, or "" if they have only aged.
// The cases come first because a comparison sees neither the bucket nor a change of the limits.
func (t *backupRun) lossSince(ctx context.Context, old *Backup) (reason string, err error) {
	b := t.backup
	switch {
	case retentionShortened(old, b), sizeLowered(old, b):
		return "the retention was shortened", nil
	case len(old.Copied) > 0 && !b.SelfContained && b.hadBucket():
		return "long-term storage was left out", nil
	case deletedSince(old, b):
		return "samples were deleted", nil
	}
	switch err := t.compareWith(ctx, old); {
	case errors.Is(err, errLost):
		return errLost.Error(), nil
	case err != nil && ctx.Err() == nil:
		t.logger.Warn("Cannot compare the backup with the previous one", "err", err)
		return "samples may have been lost", nil
	}
	return "", ctx.Err()
}

// deletedSince reports whether b records a delete that came after old.
func deletedSince(old, b *Backup) bool {
	isLater := func(m bucket.Mask) bool { return m.Index > old.Index }
	return b.LongTerm != nil && slices.ContainsFunc(b.LongTerm.Deletes, isLater)
}

// sizeLowered reports whether b has a lower size limit than old, and no bucket for the excess.
func sizeLowered(old, b *Backup) bool {
	if old.unknown.sizeLimit || b.Retention.Bucket {
		return false
	}
	return cmp.Or(b.Retention.SizeBytes, math.MaxInt64) < cmp.Or(old.Retention.SizeBytes, math.MaxInt64)
}

// retentionShortened reports whether the settings of b may expire a sample earlier than those of old.
func retentionShortened(old, b *Backup) bool {
	now := b.Time.UnixMilli()
	if old.Retention.Longest == 0 || b.Retention.Longest == 0 {
		// The retention times are unknown, so a new undo window is the only sign of their change.
		newUndoWindow := b.Retention.UndoUntil > old.Retention.UndoUntil
		return newUndoWindow || !old.RetentionPolicy.At(now).Covers(b.RetentionPolicy.At(now))
	}
	return !old.allRules().At(now).Covers(b.allRules().At(now))
}

// allRules returns the retention policy, with a last rule for the retention time.
func (b *Backup) allRules() expiry.Policy {
	if b.RetentionPolicy.HasDefault() {
		return b.RetentionPolicy
	}
	return append(slices.Clip(b.RetentionPolicy), expiry.Rule{Retention: b.Retention.Longest})
}

// holdEnd returns when the undo window for a change between two backups has certainly ended. That
// change may have shortened the window too.
func holdEnd(old, b *Backup) time.Time {
	window := max(*old.Retention.UndoWindow, *b.Retention.UndoWindow)
	return time.UnixMilli(max(b.Time.Add(window).UnixMilli(), b.Retention.UndoUntil)).UTC()
}
