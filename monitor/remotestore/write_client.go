// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
)

// errAbandoned stops the retries of a queue whose result no longer matters.
var errAbandoned = errors.New("remote write was stopped on this node")

// metadataKey marks the context of metadata requests, which do not come from a shard.
type metadataKey struct{}

// queueClient wraps the remote.WriteClient of one queue and detects whether the queue has dropped
// data, which Prometheus does not report. A queue drops data if its shards do not finish within the
// flush deadline when it reshards or stops. It then cancels the context that all requests of those
// shards share.
type queueClient struct {
	remote.WriteClient
	abandoned context.Context
	abandon   context.CancelFunc
	mayRepeat atomic.Bool        // Whether Remote-Write 1.0 requests may repeat samples. See resend.
	rejected  prometheus.Counter // Counts samples that were rejected even when sent alone.
	// samplesRejected is set when a request fails because of its samples. The feed resets it.
	samplesRejected atomic.Bool
	requestEnded    chan struct{} // Signals that a request of a shard has ended.

	mu     sync.Mutex      // Protects shards.
	shards context.Context // See observeShards.
}

func newQueueClient(inner remote.WriteClient, rejected prometheus.Counter) *queueClient {
	c := &queueClient{WriteClient: inner, rejected: rejected, shards: context.Background(), requestEnded: make(chan struct{}, 1)}
	c.abandoned, c.abandon = context.WithCancel(context.Background())
	return c
}

// Store implements remote.WriteClient.
func (c *queueClient) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	fromShard := ctx.Value(metadataKey{}) == nil
	if fromShard {
		c.observeShards(ctx)
		defer c.signalRequestEnded()
	}
	if c.abandoned.Err() != nil {
		return remote.WriteResponseStats{}, errAbandoned
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.abandoned, cancel)()
	stats, err := c.WriteClient.Store(ctx, req, attempt)
	if fromShard && c.mayRepeat.Load() && statusOf(err) == http.StatusBadRequest {
		stats, err = remote.WriteResponseStats{}, c.resend(ctx, req, attempt)
	}
	if fromShard && rejectsSamples(statusOf(err)) {
		c.samplesRejected.Store(true)
	}
	if err != nil && c.abandoned.Err() != nil {
		err = errAbandoned // Keeps the queue from retrying.
	}
	return stats, err
}

func (c *queueClient) signalRequestEnded() {
	select {
	case c.requestEnded <- struct{}{}:
	default:
	}
}

// observeShards records the context of the shards that are sending. A new set of shards starts only
// after the old set has stopped, so a canceled context is kept as the evidence of lost data.
func (c *queueClient) observeShards(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shards.Err() == nil {
		c.shards = ctx
	}
}

// mayHaveDropped reports whether the queue has dropped data or may have done so.
func (c *queueClient) mayHaveDropped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.abandoned.Err() != nil || c.shards.Err() != nil
}

// resend bisects a request that the endpoint has rejected, to deliver its acceptable samples.
//
// After a failover, requests contain samples that the previous leader had already delivered. With
// Remote-Write 1.0, a Prometheus receiver without an out-of-order window rejects the whole request,
// including the new samples, if a single sample is out of order. So resend tries each half, and
// splits rejected halves again. A sample that is rejected on its own is either a duplicate or
// invalid. On a transient error resend stops, and the queue retries the whole request.
func (c *queueClient) resend(ctx context.Context, req []byte, attempt int) error {
	w, err := remote.DecodeWriteRequest(bytes.NewReader(req))
	if err != nil {
		return err
	}
	return c.sendHalves(ctx, w.Timeseries, attempt)
}

// sendHalves sends each half of series, which the endpoint has rejected as a whole.
func (c *queueClient) sendHalves(ctx context.Context, series []prompb.TimeSeries, attempt int) error {
	if len(series) <= 1 {
		c.rejected.Add(float64(len(series)))
		return nil
	}
	half := len(series) / 2
	for _, batch := range [][]prompb.TimeSeries{series[:half], series[half:]} {
		b, err := (&prompb.WriteRequest{Timeseries: batch}).Marshal()
		if err != nil {
			return err
		}
		_, err = c.WriteClient.Store(ctx, snappy.Encode(nil, b), attempt)
		if statusOf(err) == http.StatusBadRequest {
			err = c.sendHalves(ctx, batch, attempt)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// mutingHandler is a log handler that discards all records once its queue has been abandoned,
// because an abandoned queue logs every remaining batch as failed. It also discards the records of
// the WAL watcher, which has no WAL.
type mutingHandler struct {
	slog.Handler
	abandoned context.Context
}

func (h mutingHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return h.abandoned.Err() == nil && h.Handler.Enabled(ctx, l)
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
