// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

const (
	// A rejected request is retried after a delay that doubles between these bounds.
	minRejectionDelay = 500 * time.Millisecond
	maxRejectionDelay = 5 * time.Second
	// dropGrace is how long a rejected request is retried for the sake of a voter that does not
	// respond. It outlasts a restart of that voter.
	dropGrace = 2 * time.Minute
)

// sender is the remote.WriteClient of a feed. Prometheus's queue drops a request that gets a status
// such as 401, and the position then passes its samples. The sender retries the request instead
// while another voter may be able to deliver it, so that the samples stay in the Raft log for the
// next leader. Safe for concurrent use.
type sender struct {
	shipper  *Shipper
	endpoint *endpoint
	limiter  liblog.Limiter

	mu        sync.Mutex // Protects the fields below.
	failing   bool       // Whether the latest request has failed.
	waitUntil time.Time  // The end of dropGrace, or zero if it has not begun.
}

func (c *sender) Name() string { return c.endpoint.client.Load().Name() }

func (c *sender) Endpoint() string { return c.endpoint.client.Load().Endpoint() }

// Store implements remote.WriteClient.
func (c *sender) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	if ctx.Value(metadataKey{}) != nil { // Metadata is sent again anyway.
		return c.endpoint.client.Load().Store(ctx, req, attempt)
	}
	probeOK := false
	for delay := minRejectionDelay; ; attempt++ {
		stats, err := c.send(ctx, req, attempt)
		switch {
		case err != nil && ctx.Err() != nil:
			return stats, ctx.Err() // The request was interrupted, so it must not count as rejected.
		case senderAccepted(err), isRecoverable(err):
			return stats, err
		case probeOK: // The endpoint accepts this node, so it rejects the content of the request.
			return stats, err
		case !c.othersMayDeliver():
			return stats, err
		}
		// After a successful probe the request gets another try, because the fault may have just ended.
		if probeOK = c.endpoint.probe(ctx).result == probePassed; !probeOK {
			if c.limiter.Allow("rejected") {
				c.shipper.opts.Logger.Warn("Remote-write endpoint rejects this node; keeping the samples because another node may be able to send them",
					"remote_name", c.endpoint.name, "err", err)
			}
			cluster.Sleep(ctx, delay)
			delay = min(2*delay, maxRejectionDelay)
		}
	}
}

// send tries a request once, and records the outcome.
func (c *sender) send(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	slow := time.AfterFunc(slowRequest, func() { c.shipper.access.requestFailed(c.endpoint.id) })
	stats, err := c.endpoint.client.Load().Store(ctx, req, attempt)
	slow.Stop()
	if senderAccepted(err) {
		c.succeeded()
	} else if ctx.Err() == nil {
		c.failed()
	}
	return stats, err
}

func (c *sender) failed() {
	c.shipper.access.requestFailed(c.endpoint.id)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failing = true
}

func (c *sender) succeeded() {
	c.shipper.access.requestSucceeded(c.endpoint.id)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failing, c.waitUntil = false, time.Time{}
}

func (c *sender) isFailing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failing
}

// othersMayDeliver reports whether another voter has the endpoint and is not known to be rejected
// too. A voter that does not respond counts for dropGrace.
func (c *sender) othersMayDeliver() bool {
	others := c.shipper.otherVoters()
	c.mu.Lock()
	defer c.mu.Unlock()
	if others.any(func(e endpointInfo) bool { return e.ID == c.endpoint.id && e.Probe != probeRejected }) {
		c.waitUntil = time.Time{}
		return true
	}
	if !others.anyUnknown() {
		return false
	}
	if c.waitUntil.IsZero() {
		c.waitUntil = time.Now().Add(dropGrace)
	}
	return time.Now().Before(c.waitUntil)
}

// isRecoverable reports whether Prometheus's queue retries a request that has failed with err.
func isRecoverable(err error) bool { return errors.As(err, &remote.RecoverableError{}) }

// statusOf returns the HTTP status in an error of Prometheus's client, or 0 if there is none. The
// client exposes it only in the text.
func statusOf(err error) (status int) {
	if err != nil {
		_, _ = fmt.Sscanf(err.Error(), "server returned HTTP status %d", &status)
	}
	return status
}

// rejectsSamples reports whether status means that samples are invalid or out of order. Thanos
// responds with 409 where Prometheus responds with 400.
func rejectsSamples(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusConflict
}
