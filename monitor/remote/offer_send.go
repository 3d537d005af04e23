// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// A node sends an offer itself if the live samples have overtaken it, so that only an endpoint with an
// out-of-order window may accept it. It uses the same labels, relabeling and protocol as the leader,
// and a queue of its own with min_shards shards, so that the live samples do not wait.
//
//   - It waits while the node is not ready, or lacks the agreed write_relabel_configs.
//   - It continues after a rejected request, and retries while the endpoint is down or responds
//     with a 5xx status.
//   - After status 429, it leaves the rate limit to the live samples: it pauses if
//     retry_on_http_429 is set, and gives up otherwise.

const (
	// offerRange is the time range that is sent at once, one series after another. An endpoint rejects
	// the start of a series that is much older than the end of the previous one.
	offerRange = 5 * time.Minute
	// offerBatchDeadline is short, because only the last batch of a range is not full.
	offerBatchDeadline = 50 * time.Millisecond
	// rateLimitPause is how long an offer leaves the endpoint to the live samples after status 429.
	rateLimitPause = 30 * time.Second
)

var (
	errEndpointRemoved = errors.New("the endpoint has been removed from the configuration")
	errOtherSettings   = errors.New("this node lacks the agreed settings of the endpoint")
	errLiveBacklog     = errors.New("the endpoint has not received the samples from before the merge")
	// errOutdated means that a range must be read again.
	errOutdated = errors.New("the samples were deleted or the endpoint has changed")
)

// sendOffer sends the rest of o to the endpoint with the given ID, one time range after another. It
// returns the number of rejected samples and the first rejection, and an error if it has to give up.
func (s *Shipper) sendOffer(ctx context.Context, o *offer, id string) (rejected int64, rejection, _ error) {
	block, err := o.block.open(o.dir)
	if err != nil {
		return 0, nil, err
	}
	var resender resender
	for {
		e, err := s.awaitEndpoint(ctx, o, id)
		rest := *o.deliveries[id].progress.Load()
		if rest.From >= o.meta.MaxTime {
			return rejected, rejection, nil
		}
		if err != nil {
			return rejected, rejection, err
		}
		end := rest.From + offerRange.Milliseconds()
		reader := &rangeReader{fsm: s.opts.FSM, mint: rest.From, maxt: end - 1, lastDelete: o.LastDelete}
		result, err := s.sendRange(ctx, &offerClient{shipper: s, endpoint: e, resender: &resender, reader: reader}, block)
		if errors.Is(err, errOutdated) {
			continue
		}
		if err != nil {
			return rejected, rejection, err
		}
		rejected += result.rejected
		rejection = cmp.Or(rejection, result.rejection)
		s.setProgress(o, id, protocol.OfferProgress{From: end, Samples: max(rest.Samples-result.read, 0)})
	}
}

// awaitEndpoint waits until this node may send o to the endpoint with the given ID, or until
// nothing of o is left to send.
func (s *Shipper) awaitEndpoint(ctx context.Context, o *offer, id string) (*endpoint, error) {
	for o.deliveries[id].progress.Load().From < o.meta.MaxTime {
		e, err := s.usableEndpoint(id)
		if err == nil && !s.hasReceived(e, o.Index) {
			err = errLiveBacklog
		}
		switch {
		case ctx.Err() != nil:
			return nil, errors.Join(context.Cause(ctx), err)
		case err == nil, errors.Is(err, errEndpointRemoved):
			return e, err
		}
		timeutil.Sleep(ctx, timeutil.Until(pollInterval))
	}
	return nil, nil
}

// usableEndpoint returns the endpoint with the given ID, if this node is up to date and has its
// agreed write_relabel_configs. Other ones might send series that the operator wants to keep back.
func (s *Shipper) usableEndpoint(id string) (*endpoint, error) {
	if err := s.opts.Cluster.Ready(); err != nil {
		return nil, err
	}
	hash, isAgreed := rollout.Read(s.opts.FSM)[rollout.WriteRelabeling][id]
	if !isAgreed || hash == rollout.Removed {
		return nil, errEndpointRemoved
	}
	for _, e := range s.activeEndpoints() {
		if e.id == id && e.relabeling == hash {
			return e, nil
		}
	}
	return nil, errOtherSettings
}

// hasReceived reports whether e has received the samples in the log up to index. Until then, the
// leader may send the offer, and it must not overtake the log.
func (s *Shipper) hasReceived(e *endpoint, index uint64) bool {
	position, known := s.resumeIndex(e)
	if !known {
		return false
	}
	// The recorded position does not advance over entries without samples.
	for next := position + 1; next <= index; next++ {
		data, err := s.opts.Cluster.Log.AppliedEntry(next)
		if err != nil || entry.KindOf(data) == entry.KindAppend {
			return false
		}
	}
	return true
}

// rangeResult is the outcome of sendRange.
type rangeResult struct {
	read, rejected int64 // Numbers of samples.
	rejection      error // The first one.
}

// sendRange sends the client's range of a block through a queue of its own, which retries recoverable
// errors until ctx is done. It returns errOutdated if the samples in that queue may no longer be sent.
func (s *Shipper) sendRange(ctx context.Context, client *offerClient, block tsdb.BlockReader) (rangeResult, error) {
	e, r := client.endpoint, client.reader
	if err := r.loadDeletes(); err != nil {
		return rangeResult{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	client.WriteClient, client.cancel = e.client.Load(), cancel
	// The queue always has a backlog, so it would add shards and compete with the live samples for the
	// endpoint's capacity. Its log would have a line for each rejected request.
	settings := e.config.QueueConfig
	settings.MaxShards, settings.BatchSendDeadline = settings.MinShards, model.Duration(offerBatchDeadline)
	q, err := s.openQueueWith(e, settings, newQueueClient(e, client), slog.DiscardHandler)
	if err != nil {
		return rangeResult{}, err
	}
	closed := make(chan struct{})
	context.AfterFunc(ctx, func() { // A full queue blocks this goroutine until it is closed.
		q.close(ctx)
		close(closed)
	})
	var result rangeResult
	result.read, err = r.fill(ctx, block, q)
	if err == nil {
		result.rejected, err = q.drain(ctx)
	}
	err = cmp.Or(context.Cause(ctx), err)
	cancel(nil)
	<-closed
	if first := client.rejection.Load(); first != nil {
		result.rejection = *first
	}
	return result, err
}

// drain waits until the queue is empty, and returns the number of samples that it has given up on.
func (q *queue) drain(ctx context.Context) (int64, error) {
	for ; ctx.Err() == nil; q.awaitRequest(ctx) {
		status, err := q.status()
		if err != nil || !status.pending {
			return int64(status.failed + status.discarded), err
		}
	}
	return 0, ctx.Err()
}

// offerClient is the remote.WriteClient of an offer. Unlike a sender, it neither retries rejected
// requests nor reports failures, which could move the leadership. Safe for concurrent use.
type offerClient struct {
	remote.WriteClient // Provides the name and the URL.

	shipper   *Shipper
	endpoint  *endpoint
	resender  *resender
	reader    *rangeReader
	cancel    context.CancelCauseFunc // Ends sendRange.
	rejection atomic.Pointer[error]   // The first one.
}

// Store implements remote.WriteClient. It checks each attempt, because a request can wait for hours.
func (c *offerClient) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	current, err := c.shipper.usableEndpoint(c.endpoint.id)
	if err != nil || !current.sameQueue(c.endpoint) || c.reader.hasNewDeletes() {
		c.cancel(errOutdated)
		return remote.WriteResponseStats{}, errOutdated
	}
	stats, err := c.resender.store(ctx, current, req, attempt)
	// The live samples need the rate limit. Their queue may even drop the requests that exceed it.
	rateLimited := statusOf(err) == http.StatusTooManyRequests
	switch {
	case rateLimited && isRecoverable(err):
		timeutil.Sleep(ctx, rateLimitPause)
	case rateLimited:
		c.cancel(fmt.Errorf("stopped at the rate limit, because retry_on_http_429 is not set: %w", err))
		<-ctx.Done() // Holds the next request back until the queue is closed.
	case err != nil && !isRecoverable(err):
		c.rejection.CompareAndSwap(nil, &err)
	}
	return stats, err
}
