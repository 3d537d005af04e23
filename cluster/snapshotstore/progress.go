// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// progressLogInterval is how often a running fetch logs its progress.
const progressLogInterval = 10 * time.Second

// Progress returns the state of the current catch-up, or nil if there is none.
func (c *Fetcher) Progress() *protocol.CatchUpProgress {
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
func (f *fetch) withProgress(change func(*protocol.CatchUpProgress)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f.status)
}

// logAttrs returns the fetch's progress as log attributes.
func (f *fetch) logAttrs() []any {
	var s protocol.CatchUpProgress
	f.withProgress(func(p *protocol.CatchUpProgress) { s = *p })
	return []any{
		"snapshot", s.Snapshot, "peer", s.Source, "index", s.Index, "from_index", s.FromIndex, "fetched_bytes", s.FetchedBytes,
		"fetch_bytes", s.FetchBytes, "keep_bytes", s.KeptBytes, "duration", time.Since(f.start).Round(time.Millisecond),
	}
}
