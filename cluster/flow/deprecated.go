// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"context"
	"time"
)

// AddDeferred is like Add, but the entry waits up to maxWait for other deferred entries.
//
// Deprecated: Scrapes have their own queue, so that clients do not wait for them.
func (s *Groups[E]) AddDeferred(e E, bytes int, maxWait time.Duration) <-chan struct{} {
	if bytes >= GroupBytes {
		maxWait = 0
	}
	return s.deferred.Add(time.Now().Add(maxWait), bytes, e).Done()
}

// FlushDeferred ends the wait of all deferred entries. It returns when commit has returned for
// them, or when ctx is done.
//
// Deprecated: See AddDeferred.
func (s *Groups[E]) FlushDeferred(ctx context.Context) { s.deferred.Flush(ctx) }
