// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	// drainRatio is the time between two drains, as a multiple of the batch deadline. Under
	// constant load, the feed periodically pauses until the queue is empty, because only then does
	// it know which entries have been delivered. A drain takes about one batch deadline. After a
	// failover, everything since the last drain is sent again.
	drainRatio = 5
	// settleDelay is the time that the queue gets to update its metrics after a request. If it takes
	// longer, the next poll finds the update.
	settleDelay    = 10 * time.Millisecond
	feedRetryDelay = time.Second
	pruneInterval  = 10 * time.Minute
)

// feed reads the Raft log from a given position and passes it to the queue of one remote-write
// endpoint. It runs while this node is the leader.
type feed struct {
	shipper  *Shipper
	endpoint *endpoint
	sender   *sender

	cancel context.CancelFunc // Makes run return.
	flush  context.Context    // Limits the queue's final flush. Set before cancel is called.
	done   chan struct{}      // Closed when the feed has stopped.

	delivered atomic.Pointer[logPosition] // All entries up to this position have been delivered.
	end       atomic.Pointer[feedEnd]     // Nil until the endpoint is removed.

	// The fields below belong to the feed's goroutine.
	queue    *queue
	enqueued logPosition // All entries up to this position have been passed to the queue.
}

// logPosition is a position in the Raft log.
type logPosition struct {
	index      uint64
	lastAppend uint64 // Index of the latest append entry seen at or before index, or 0.
}

// feedEnd tells the feed of a removed endpoint what it still has to send.
type feedEnd struct {
	index    uint64 // The last entry that was applied before the removal.
	deadline time.Time
}

// start starts the feed after index. If prev is not nil, the feed instead waits for prev to stop
// and continues from its position.
func (f *feed) start(ctx context.Context, index uint64, prev *feed) {
	ctx, f.cancel = context.WithCancel(ctx)
	f.done = make(chan struct{})
	f.delivered.Store(&logPosition{index: index})
	f.shipper.metrics.feedStarted(f)
	f.sender = &sender{shipper: f.shipper, endpoint: f.endpoint}
	f.shipper.sending.Go(func() {
		defer close(f.done)
		if prev != nil {
			<-prev.done
			f.delivered.Store(prev.delivered.Load())
		}
		for ctx.Err() == nil {
			f.run(ctx)
		}
		f.shipper.metrics.feedStopped(f)
	})
}

// stop stops the feed without waiting. The queue keeps sending its contents until flush is done.
// f.done is closed once the feed has stopped.
func (f *feed) stop(flush context.Context) {
	f.flush = flush
	f.cancel()
}

// run opens a queue and feeds it until ctx is done or the queue has dropped data. The next queue
// starts from the last delivered position.
func (f *feed) run(ctx context.Context) {
	q, err := f.shipper.openQueue(f.endpoint, f.sender)
	if err != nil {
		f.retryLater(ctx, "queue", err)
		return
	}
	f.queue = q
	f.shipper.metrics.queues.Add(q.registry)
	var wg sync.WaitGroup
	flushed := false
	inner, cancel := context.WithCancel(ctx)
	wg.Go(func() { f.sendMetadata(inner) })
	wg.Go(func() {
		<-inner.Done() // Close the queue from this goroutine, because a full queue blocks the feed.
		flush := inner
		if ctx.Err() != nil && f.flush != nil {
			flush = f.flush
		}
		f.shipper.metrics.queues.Remove(q.registry)
		flushed = q.close(flush)
	})
	f.enqueued = *f.delivered.Load()
	f.fillQueue(ctx)
	cancel()
	wg.Wait()
	if flushed {
		f.markDelivered()
	} else if ctx.Err() == nil {
		f.shipper.metrics.rewinds.WithLabelValues(f.endpoint.name).Inc()
		f.shipper.opts.Logger.Warn("Remote-write queue dropped data, resending from the last delivered position",
			"remote_name", f.endpoint.name, "from", f.delivered.Load().index)
	}
}

// markDelivered records that everything passed to the queue has been delivered.
func (f *feed) markDelivered() {
	enqueued := f.enqueued
	f.delivered.Store(&enqueued)
}

// countFailed counts the samples that the queue has given up on, once the position is about to
// pass them. total is their number since the queue was opened. If resending is true, the endpoint
// may have rejected them only because it already has them.
func (f *feed) countFailed(total float64, resending bool) {
	counter := f.shipper.metrics.dropped
	if f.queue.client.samplesRejected.Swap(false) && resending {
		counter = f.shipper.metrics.rejected
	}
	counter.WithLabelValues(f.endpoint.name).Add(max(total-f.queue.counted, 0))
	f.queue.counted = total
}

// fillQueue feeds the queue until ctx is done, or until the queue has dropped data or is closed.
func (f *feed) fillQueue(ctx context.Context) {
	reader := f.shipper.opts.FSM.NewLogReader()
	lastDrain, lastPrune := time.Now(), time.Now()
	resendUntil, _ := f.shipper.opts.FSM.Applied() // An earlier queue may have sent entries up to this index.
	f.queue.client.mayRepeat.Store(f.enqueued.index < resendUntil && f.endpoint.config.ProtobufMessage == remoteapi.WriteV1MessageType)
	drainInterval := drainRatio * f.endpoint.batchDeadline()
	for ctx.Err() == nil {
		applied, _ := f.shipper.opts.FSM.Applied()
		end := f.end.Load()
		if end != nil {
			applied = end.index
		}
		idle := f.enqueued.index >= applied
		draining := time.Since(lastDrain) >= drainInterval || idle && end != nil
		switch {
		case idle && f.enqueued.lastAppend == f.delivered.Load().lastAppend:
			f.markDelivered() // None of the entries since the last delivery had samples.
			if end != nil {
				<-ctx.Done()
			} else if f.shipper.opts.FSM.Wait(ctx, f.enqueued.index+1) != nil {
				cluster.Sleep(ctx, feedRetryDelay)
			}
		case idle && !draining && f.awaitEntry(ctx): // The next iteration feeds the entry.
		case idle || draining:
			switch pending, failed, err := f.queue.progress(); {
			case err != nil || !pending && f.queue.client.mayHaveDropped():
				return
			case !pending:
				f.countFailed(failed, f.delivered.Load().index < resendUntil)
				f.markDelivered()
				lastDrain = time.Now()
				if f.enqueued.index >= resendUntil {
					f.queue.client.mayRepeat.Store(false)
				}
			case draining:
				f.queue.awaitRequest(ctx)
			}
		case !f.feedNext(ctx, reader):
			return
		}
		if time.Since(lastPrune) >= pruneInterval {
			if remaining := reader.Forget(f.enqueued.index); remaining != nil {
				f.queue.pruneSeries(remaining)
			}
			lastPrune = time.Now()
		}
	}
}

// awaitEntry waits until another entry is applied. It returns false if the next poll comes first.
func (f *feed) awaitEntry(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, tick.Until(pollInterval))
	defer cancel()
	err := f.shipper.opts.FSM.Wait(ctx, f.enqueued.index+1)
	if err != nil {
		<-ctx.Done() // A closed FSM fails at once.
	}
	return err == nil
}

// feedNext passes the next log entry to the queue. It returns false if the queue has been closed.
func (f *feed) feedNext(ctx context.Context, reader *fsm.LogReader) bool {
	next := f.enqueued.index + 1
	data, err := f.shipper.opts.Log.AppliedEntry(next)
	switch {
	case errors.Is(err, cluster.ErrCompacted):
		f.skipCompacted(next)
		return true
	case err != nil:
		f.retryLater(ctx, "read", err)
		return true
	case entry.KindOf(data) != entry.KindAppend:
		f.enqueued.index = next
		return true
	}
	added, err := reader.Read(next, data)
	if err != nil { // Only a bug can cause this, because the entry has been applied.
		f.retryLater(ctx, "read", err)
		return true
	}
	if added.Lost > 0 {
		f.shipper.metrics.lost.WithLabelValues(f.endpoint.name).Add(float64(added.Lost))
		f.shipper.opts.Logger.Warn("Cannot send samples by remote write because their idle series were evicted before the samples were read",
			"remote_name", f.endpoint.name, "index", next, "count", added.Lost)
	}
	if !f.queue.append(added) {
		return false
	}
	f.enqueued = logPosition{next, next}
	return true
}

// skipCompacted advances the feed to the first entry that this node's log still contains.
func (f *feed) skipCompacted(next uint64) {
	first := f.shipper.opts.Log.FirstLogIndex()
	if first == 0 { // The log is empty.
		applied, _ := f.shipper.opts.FSM.Applied()
		first = applied + 1
	}
	if first <= next { // The log has changed since the read.
		return
	}
	f.shipper.metrics.skipped.WithLabelValues(f.endpoint.name).Add(float64(first - next))
	f.shipper.opts.Logger.Error("Remote write fell behind Raft log compaction; the samples in these entries will not be sent",
		"remote_name", f.endpoint.name, "from", next, "to", first-1)
	f.enqueued.index = first - 1
}

func (f *feed) retryLater(ctx context.Context, step string, err error) {
	f.shipper.metrics.failures.WithLabelValues(step).Inc()
	f.shipper.opts.Logger.Error("Remote write failed, will retry",
		"remote_name", f.endpoint.name, "step", step, "err", err)
	cluster.Sleep(ctx, feedRetryDelay)
}

// sendMetadata periodically sends all metric metadata, as Prometheus does for Remote-Write 1.0.
func (f *feed) sendMetadata(ctx context.Context) {
	c := f.endpoint.config
	if !c.MetadataConfig.Send || c.ProtobufMessage != remoteapi.WriteV1MessageType {
		return
	}
	interval := time.Duration(c.MetadataConfig.SendInterval)
	for cluster.Sleep(ctx, interval); ctx.Err() == nil; cluster.Sleep(ctx, interval) {
		f.sendMetadataOnce(context.WithValue(ctx, metadataKey{}, true))
	}
}

// sendMetadataOnce sends all metadata, and holds only one request's worth of it at a time.
func (f *feed) sendMetadataOnce(ctx context.Context) {
	var batch []scrape.MetricMetadata
	for family, list := range f.shipper.opts.FSM.AllMetadata() {
		for _, m := range list {
			batch = append(batch, scrape.MetricMetadata{
				MetricFamily: family, Type: cmp.Or(m.Type, model.MetricTypeUnknown), Help: m.Help, Unit: m.Unit,
			})
			if len(batch) == f.endpoint.config.MetadataConfig.MaxSamplesPerSend {
				f.queue.manager.AppendWatcherMetadata(ctx, batch)
				batch = batch[:0]
			}
		}
		if ctx.Err() != nil {
			return
		}
	}
	f.queue.manager.AppendWatcherMetadata(ctx, batch)
}
