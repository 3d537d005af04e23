// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"fmt"
	"time"
)

const (
	// DefaultUndoWindow spans a weekend.
	DefaultUndoWindow = 72 * time.Hour
	// MinDeletionDelay is the deletion delay of Thanos, on which other readers of the bucket rely.
	MinDeletionDelay = 48 * time.Hour
)

// Times are the retention times that apply to all series. Those in effect are unknown, and zero,
// until a leader has recorded them.
type Times struct {
	// Local is the retention time of the nodes, and Bucket that of object storage. Both can be
	// Forever, and Bucket is 0 without object storage. They include the extension by a long rule.
	Local, Bucket time.Duration
	// UndoWindow is how long replaced settings keep protecting their samples from removal.
	UndoWindow time.Duration
}

// Known reports whether t is set.
func (t Times) Known() bool { return t.Local != 0 }

// Longest returns how far back queries reach.
func (t Times) Longest() time.Duration { return max(t.Local, t.Bucket) }

// Usual returns t without the extension by a long rule of p.
func (t Times) Usual(p Policy) Times {
	if p.HasDefault() {
		usual := p.DefaultRetention()
		t.Local, t.Bucket = min(t.Local, usual), min(t.Bucket, usual)
	}
	return t
}

// String formats t for the log.
func (t Times) String() string {
	text := FormatRetention(t.Local) + " on the nodes, "
	if t.Bucket != 0 {
		text += FormatRetention(t.Bucket) + " in the bucket, "
	}
	return text + "undo window " + FormatRetention(t.UndoWindow)
}

// Reductions describes the retention times that are shorter in t than in old.
func (t Times) Reductions(old Times) (changes []string) {
	compare := func(name string, from, to time.Duration) {
		if to < from {
			changes = append(changes, fmt.Sprintf("shortened %s from %s to %s", name, FormatRetention(from), FormatRetention(to)))
		}
	}
	compare("storage.tsdb.retention.time", old.Local, t.Local)
	if old.Bucket != 0 && t.Bucket == 0 {
		return append(changes, "removed objstore.config-file")
	}
	compare("objstore.retention", old.Bucket, t.Bucket)
	return changes
}

// UndoWindowOf returns the undo window for a configured value, in which 0 selects the default and a
// negative value disables the window.
func UndoWindowOf(configured time.Duration) time.Duration {
	if configured == 0 {
		return DefaultUndoWindow
	}
	return max(configured, 0)
}

// UndoWindow returns the length of the undo window in effect.
func (s State) UndoWindow() time.Duration {
	if !s.Times.Known() {
		return DefaultUndoWindow
	}
	return s.Times.UndoWindow
}

// LongestUndoWindow is like UndoWindow, but includes the previous settings.
func (s State) LongestUndoWindow() time.Duration {
	longest := s.UndoWindow()
	for _, old := range s.Previous() {
		longest = max(longest, old.Times.UndoWindow)
	}
	return longest
}

// DeletionDelay returns how long a block stays in the bucket after it was marked for deletion. A
// backup can rely on the blocks that it refers to for that long.
func (s State) DeletionDelay() time.Duration { return max(s.LongestUndoWindow(), MinDeletionDelay) }
