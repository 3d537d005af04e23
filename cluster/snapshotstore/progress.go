// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// progressLogInterval is how often a running fetch logs its progress.
const progressLogInterval = 10 * time.Second

// Progress describes a snapshot catch-up in progress.
type Progress struct {
	Snapshot string `json:"snapshot"`
	Source   string `json:"source"` // ID of the node that serves the snapshot.
	Index    uint64 `json:"index"`  // Raft index of the snapshot.
	// FromIndex is the index of the local snapshot whose blocks are reused, or 0 if there is none.
	FromIndex    uint64 `json:"from_index"`
	FetchBytes   int64  `json:"fetch_bytes"`   // Total to download, or 0 if not known yet.
	FetchedBytes int64  `json:"fetched_bytes"` // Downloaded so far.
	KeptBytes    int64  `json:"kept_bytes"`    // Reused from local blocks.
	Started      string `json:"started"`       // Start time in RFC 3339 format.
	Err          string `json:"err,omitempty"` // Error of the last attempt.
	// Step is the current step, with the time left. Its Ticks change while the catch-up makes progress.
	Step progress.Status `json:"step,omitzero"`
}

// Progress returns the state of the current catch-up, or nil if there is none.
func (c *Fetcher) Progress() *Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.progress == nil {
		return nil
	}
	p := *c.progress
	p.Step = c.tracker.Status()
	return &p
}

// withProgress calls change on the fetch's progress while holding the lock.
func (f *fetch) withProgress(change func(*Progress)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f.status)
}

// logAttrs returns the fetch's progress as log attributes.
func (f *fetch) logAttrs() []any {
	var s Progress
	f.withProgress(func(p *Progress) { s = *p })
	return []any{
		"snapshot", s.Snapshot, "peer", s.Source, "index", s.Index, "from_index", s.FromIndex, "fetched_bytes", s.FetchedBytes,
		"fetch_bytes", s.FetchBytes, "keep_bytes", s.KeptBytes, "duration", time.Since(f.start).Round(time.Millisecond),
	}
}
