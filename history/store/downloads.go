// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// minDownloadBytes lets small headers be downloaded concurrently even if the cache is tiny.
const minDownloadBytes = 1 << 20

// headerDownloads lets a query that times out while it downloads index headers get further at each
// retry. Without it, all downloads would share the link, none would finish in time, and the next
// attempt would evict their pages before it reached them.
type headerDownloads struct {
	maxBytes int64
	bytes    *semaphore.Weighted
	running  atomic.Int64
	// lastInterrupted is when a query last ended during a download, or nil.
	lastInterrupted atomic.Pointer[time.Time]
}

// newHeaderDownloads limits the total size of the unfinished downloads to maxBytes, which the page
// cache should be able to hold. A larger header is downloaded alone.
func newHeaderDownloads(maxBytes int64) *headerDownloads {
	maxBytes = max(maxBytes, minDownloadBytes)
	return &headerDownloads{maxBytes: maxBytes, bytes: semaphore.NewWeighted(maxBytes)}
}

// begin waits until a header of the given size may be downloaded.
func (d *headerDownloads) begin(ctx context.Context, bytes int64) (end func(), _ error) {
	bytes = min(bytes, d.maxBytes)
	if d.bytes.Acquire(ctx, bytes) != nil {
		return nil, context.Cause(ctx)
	}
	d.running.Add(1)
	return func() {
		d.running.Add(-1)
		d.bytes.Release(bytes)
	}, nil
}

func (d *headerDownloads) interrupted() { d.lastInterrupted.Store(new(time.Now())) }

// awaitRetry reports whether a query has recently ended during a download, so that its retry would
// need the headers that are complete.
func (d *headerDownloads) awaitRetry() bool {
	last := d.lastInterrupted.Load()
	return last != nil && time.Since(*last) < idleTimeout
}
