// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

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
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// A feed learns which entries have been delivered by draining its queue: it pauses until the queue
	// is empty. After a failover, all later entries are sent again. drainRatio is the time between two
	// drains, as a multiple of the batch deadline, which is about what a drain takes.
	drainRatio = 5
	// A feed with a backlog cannot afford those pauses, and relies on queueClient.passedMark instead. It
	// drains only after backlogDrainInterval without progress, as when one shard gets no samples.
	backlogDrainInterval = time.Minute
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
	log      Log
	endpoint *endpoint
	sender   *sender

	cancel context.CancelFunc // Makes run return.
	flush  context.Context    // Limits the queue's final flush. Set before cancel is called.
	done   chan struct{}      // Closed when the feed has stopped.

	delivered atomic.Pointer[logPosition] // All entries up to this position have been delivered.
	end       atomic.Pointer[feedEnd]     // Nil until the endpoint is removed.

	// The fields below belong to the feed's goroutine.
	queue       *queue
	enqueued    logPosition // All entries up to this position have been passed to the queue.
	marked      logPosition // The value of enqueued at the queue's mark.
	markedAt    time.Time
	mayHandOver bool   // Whether a gap in the log is left to another voter. See log_gap.go.
	resendUntil uint64 // An earlier queue may have sent the entries up to this index.
	excessBytes int64  // See awaitRoom.
	newest      newestSamples
	outages     knownOutages
	lastTrial   time.Time // When late samples were last sent in requests of their own.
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

// run opens a queue and feeds it until ctx is done.
func (f *feed) run(ctx context.Context) {
	q, err := f.shipper.openQueue(f.endpoint, f.sender)
	if err != nil {
		f.retryLater(ctx, "queue", err)
		return
	}
	f.queue = q
	unexport := f.shipper.metrics.exportQueue(f, q)
	var wg sync.WaitGroup
	flushed := false
	wg.Go(func() { f.sendMetadata(ctx) })
	wg.Go(func() { // This cannot be left to fillQueue, because a full queue blocks it.
		f.reportIngestion(ctx)
		unexport()
		flushed = q.close(f.flush)
	})
	f.fillQueue(ctx)
	wg.Wait()
	if flushed {
		status, _ := q.status() // It fails only because the queue is closed.
		f.countUnsent(status)
		f.markDelivered(f.enqueued)
	}
}

// reportIngestion tells the queue what the cluster stores, until ctx is done. The queue derives its
// number of shards from that. Its own input would not do, because that never exceeds its output.
func (f *feed) reportIngestion(ctx context.Context) {
	reported := f.shipper.opts.FSM.SamplesApplied()
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(pollInterval)) {
		total := f.shipper.opts.FSM.SamplesApplied()
		f.queue.reportIngestion(total-reported, f.newestTimestamp())
		reported = total
	}
}

// newestTimestamp returns the time of the newest stored sample. One from the future is no backlog.
func (f *feed) newestTimestamp() int64 {
	return min(f.shipper.opts.FSM.MaxTime(), time.Now().UnixMilli())
}

// delay returns the age of the oldest entry that is not known to be delivered, or 0 if there is none.
// Safe for concurrent use.
func (f *feed) delay() time.Duration {
	oldest := max(f.delivered.Load().index+1, f.log.FirstLogIndex())
	appendedAt, found := f.log.AppendedAt(oldest)
	if !found {
		return 0
	}
	return max(time.Since(appendedAt), 0)
}

// markDelivered records that the entries up to a position have been delivered, and marks the rest of
// the queue.
func (f *feed) markDelivered(to logPosition) {
	f.delivered.Store(&to)
	f.marked, f.markedAt = f.enqueued, time.Now()
	f.queue.client.setMark()
	f.queue.client.overlaps.Store(to.index < f.resendUntil)
}

// advance moves the position past the entries that have left the queue, and reports whether it knows
// of any. It counts the samples that the queue has given up on.
func (f *feed) advance(ctx context.Context) bool {
	passedMark := f.queue.client.passedMark() // This comes first, because status detects dropped data.
	status, err := f.queue.status()
	if err != nil && ctx.Err() == nil {
		f.retryLater(ctx, "queue", err)
	}
	if err != nil || status.pending && !passedMark {
		return false
	}
	f.countUnsent(status)
	if status.pending {
		f.markDelivered(f.marked)
	} else {
		f.markDelivered(f.enqueued)
	}
	return true
}

// countUnsent adds the samples that the queue has given up on to the metrics.
func (f *feed) countUnsent(status queueStatus) {
	q, name := f.queue, f.endpoint.name
	// The client counts a repeat before the queue counts its failure, so dropped is never too high.
	repeats := float64(q.client.repeats.Load())
	unconfirmed := float64(q.client.unconfirmed.Load())
	dropped := max(status.failed+status.discarded-repeats-unconfirmed, q.countedDropped)
	f.shipper.metrics.unconfirmed.WithLabelValues(name).Add(unconfirmed - q.countedUnconfirmed)
	f.shipper.metrics.rejected.WithLabelValues(name).Add(repeats - q.countedRepeats)
	f.shipper.metrics.dropped.WithLabelValues(name).Add(dropped - q.countedDropped)
	q.countedDropped, q.countedRepeats = dropped, repeats
	q.countedUnconfirmed = unconfirmed
}

// fillQueue feeds the queue until ctx is done.
func (f *feed) fillQueue(ctx context.Context) {
	reader, lastPrune := f.shipper.opts.FSM.NewLogReader(), time.Now()
	f.resendUntil, _ = f.shipper.opts.FSM.Applied()
	f.newest, f.mayHandOver = newestSamples{}, true
	f.enqueued = *f.delivered.Load()
	f.resetOutages()
	f.markDelivered(f.enqueued)
	for ctx.Err() == nil {
		applied, _ := f.shipper.opts.FSM.Applied()
		end := f.end.Load()
		if end != nil {
			applied = end.index
		}
		idle, drainInterval := f.enqueued.index >= applied, backlogDrainInterval
		if idle {
			drainInterval, f.mayHandOver = drainRatio*f.endpoint.batchDeadline(), true
		}
		switch {
		case idle && f.enqueued.lastAppend == f.delivered.Load().lastAppend:
			f.markDelivered(f.enqueued) // None of the entries since the last delivery had samples.
			if end != nil {
				<-ctx.Done()
			} else if f.shipper.opts.FSM.Wait(ctx, f.enqueued.index+1) != nil {
				timeutil.Sleep(ctx, feedRetryDelay)
			}
		case f.queue.client.passedMark():
			f.advance(ctx)
		case time.Since(f.markedAt) >= drainInterval, idle && end != nil:
			for ctx.Err() == nil && !f.advance(ctx) {
				f.queue.awaitRequest(ctx)
			}
		case !idle:
			f.feedNext(ctx, reader)
		case !f.awaitEntry(ctx):
			f.advance(ctx)
		}
		if time.Since(lastPrune) >= pruneInterval {
			remaining := reader.Forget(f.enqueued.index)
			if remaining != nil {
				f.queue.pruneSeries(remaining)
				f.newest = f.newest.only(remaining)
			}
			lastPrune = time.Now()
		}
	}
}

// awaitEntry waits until another entry is applied. It returns false if the next poll comes first.
func (f *feed) awaitEntry(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, timeutil.Until(pollInterval))
	defer cancel()
	err := f.shipper.opts.FSM.Wait(ctx, f.enqueued.index+1)
	if err != nil {
		<-ctx.Done() // A closed FSM fails at once.
	}
	return err == nil
}

// feedNext passes the next log entry to the queue, unless that has been closed.
func (f *feed) feedNext(ctx context.Context, reader *fsm.LogReader) {
	next := f.enqueued.index + 1
	data, err := f.shipper.opts.Cluster.Log.AppliedEntry(next)
	if err == nil && next <= f.resendUntil {
		f.mayHandOver = false // This log had the start of the backlog that the feed has inherited.
	}
	switch {
	case errors.Is(err, cluster.ErrCompacted):
		f.crossGap(ctx, next)
		return
	case err != nil:
		f.retryLater(ctx, "read", err)
		return
	}
	f.passOutages(ctx, next)
	f.passReturn(ctx, next, data)
	switch {
	case ctx.Err() != nil:
		return
	case entry.KindOf(data) != entry.KindAppend:
		f.enqueued.index = next
		return
	}
	for added, err := range reader.ReadPieces(next, data) {
		if err != nil { // Only a bug can cause this, because the entry has been applied.
			f.retryLater(ctx, "read", err)
			return
		}
		f.reportLost(next, added.Lost)
		f.awaitRoom(ctx, added)
		accepted := f.enqueue(ctx, added)
		if !accepted {
			return
		}
	}
	f.enqueued = logPosition{next, next}
}

// reportLost counts the samples of an entry whose series are no longer known.
func (f *feed) reportLost(index uint64, count int) {
	if count == 0 {
		return
	}
	f.shipper.metrics.lost.WithLabelValues(f.endpoint.name).Add(float64(count))
	f.shipper.metrics.dropped.WithLabelValues(f.endpoint.name).Add(float64(count))
	if f.sender.limiter.Allow("lost") {
		f.shipper.opts.Logger.Warn("Cannot send samples by remote write because their idle series were evicted before the samples were read",
			"remote_name", f.endpoint.name, "index", index, "count", count)
	}
}

func (f *feed) retryLater(ctx context.Context, step string, err error) {
	f.shipper.metrics.failures.WithLabelValues(step).Inc()
	f.shipper.opts.Logger.Error("Remote write failed, will retry",
		"remote_name", f.endpoint.name, "step", step, "err", err)
	timeutil.Sleep(ctx, feedRetryDelay)
}

// sendMetadata periodically sends all metric metadata, as Prometheus does for Remote-Write 1.0.
func (f *feed) sendMetadata(ctx context.Context) {
	c := f.endpoint.config
	if !c.MetadataConfig.Send || c.ProtobufMessage != remoteapi.WriteV1MessageType {
		return
	}
	interval := time.Duration(c.MetadataConfig.SendInterval)
	for timeutil.Sleep(ctx, interval); ctx.Err() == nil; timeutil.Sleep(ctx, interval) {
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
