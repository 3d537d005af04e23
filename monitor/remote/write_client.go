// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// errAbandoned stops the retries of a queue whose result no longer matters.
var errAbandoned = errors.New("remote write was stopped on this node")

// metadataKey marks the context of metadata requests, which do not come from a shard.
type metadataKey struct{}

// queueClient wraps the remote.WriteClient of one queue, and follows the requests of its shards. Safe
// for concurrent use.
type queueClient struct {
	remote.WriteClient
	callingShard func() prompatch.Shard
	abandoned    atomic.Bool   // Set before the queue drops any data.
	requestEnded chan struct{} // Signals that a request of a shard has ended.
	endpoint     *endpoint

	overlaps atomic.Bool  // Set while the queue holds samples that an earlier queue may have sent.
	hasLate  atomic.Bool  // Set once the queue has held a sample that is out of order but no repeat.
	repeats  atomic.Int64 // The refused samples that the endpoint already had.
	// unconfirmed counts the refused samples that the endpoint may have had. See errUnsplit.
	unconfirmed atomic.Int64

	mu     sync.Mutex      // Protects the fields below.
	latest prompatch.Shard // The shard that has begun the latest batch.
	begun  map[uint64]int  // The batches that each shard has begun since setMark.
	passed int             // The shards that have finished all batches that they had at setMark.
}

func newQueueClient(e *endpoint, inner remote.WriteClient) *queueClient {
	return &queueClient{WriteClient: inner, endpoint: e, requestEnded: make(chan struct{}, 1), begun: map[uint64]int{}}
}

// Store implements remote.WriteClient.
func (c *queueClient) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	if ctx.Value(metadataKey{}) != nil {
		return c.WriteClient.Store(ctx, req, attempt)
	}
	defer c.signalRequestEnded()
	if attempt == 0 {
		c.beginBatch(c.callingShard())
	}
	if c.abandoned.Load() {
		return remote.WriteResponseStats{}, errAbandoned
	}
	if attempt == 0 && !c.overlaps.Load() { // The endpoint may have stored an attempt that timed out.
		return c.WriteClient.Store(ctx, req, attempt)
	}
	stats, err := c.WriteClient.Store(context.WithValue(ctx, repeatKey{}, true), req, attempt)
	mayBeLate := c.hasLate.Load() && outOfOrder.MatchString(bodyOf(err))
	if refusesOnlyRepeats(err) && !mayBeLate {
		samples, _ := c.endpoint.contentOf(req)
		count := &c.repeats
		if errors.Is(err, errUnsplit) {
			count = &c.unconfirmed
		}
		count.Add(int64(max(samples-stats.Samples-stats.Histograms, 0)))
	}
	return stats, err
}

func (c *queueClient) signalRequestEnded() {
	select {
	case c.requestEnded <- struct{}{}:
	default:
	}
}

func (c *queueClient) beginBatch(shard prompatch.Shard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = shard
	c.begun[shard.ID]++
	if c.begun[shard.ID] == shard.Batches+1 {
		c.passed++
	}
}

// setMark marks the data that is in the queue now, and replaces the previous mark.
func (c *queueClient) setMark() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.begun)
	c.passed = 0
}

// passedMark reports whether the marked data has left the queue, because every shard has since begun
// more batches than it can hold. Resharding cannot cause a false result, because the old shards
// finish before the new ones start.
func (c *queueClient) passedMark() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.passed > 0 && c.passed >= c.latest.Count
}

// abandon makes the queue drop its data, and send nothing more.
func (c *queueClient) abandon() {
	c.abandoned.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest.CancelAll != nil {
		c.latest.CancelAll()
	}
}

// mutingHandler is a log handler that discards all records once its queue has been abandoned,
// because an abandoned queue logs every remaining batch as failed. It also discards the records of
// the WAL watcher, which has no WAL.
type mutingHandler struct {
	slog.Handler
	abandoned *atomic.Bool
}

func (h mutingHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return !h.abandoned.Load() && h.Handler.Enabled(ctx, l)
}

func (h mutingHandler) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "WAL") {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h mutingHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return mutingHandler{h.Handler.WithAttrs(as), h.abandoned}
}

func (h mutingHandler) WithGroup(name string) slog.Handler {
	return mutingHandler{h.Handler.WithGroup(name), h.abandoned}
}
