// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// A rejected request is retried after a delay that doubles between these bounds.
	minRejectionDelay = 500 * time.Millisecond
	maxRejectionDelay = 5 * time.Second
	// dropGrace is how long a rejected request is retried for the sake of a voter that does not
	// respond. It outlasts a restart of that voter.
	dropGrace = 2 * time.Minute
	// contentGraceInterval is how often dropGrace is granted to requests that may just be invalid.
	// Otherwise each invalid request could stall the queue for as long as a voter is down.
	contentGraceInterval = time.Hour
)

// sender is the remote.WriteClient of a feed. Prometheus's queue drops a request that gets a status
// such as 401, and the position then passes its samples. The sender retries the request instead
// while another voter may be able to deliver it, so that the samples stay in the Raft log for the
// next leader. This deviates from the remote write specification, which forbids such retries. Safe
// for concurrent use.
type sender struct {
	shipper  *Shipper
	endpoint *endpoint
	limiter  logging.Limiter
	accepted acceptedConns
	probed   probedRejections
	resender resender
	failing  atomic.Bool // Whether the latest request has failed.

	mu        sync.Mutex // Protects the fields below.
	waitUntil time.Time  // The end of dropGrace, or zero if it has not begun.
	// contentGraceStart is when dropGrace last began for a request that may just be invalid.
	contentGraceStart time.Time
}

func (c *sender) Name() string { return c.endpoint.client.Load().Name() }

func (c *sender) Endpoint() string { return c.endpoint.client.Load().Endpoint() }

// Store implements remote.WriteClient.
func (c *sender) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	if ctx.Value(metadataKey{}) != nil { // Metadata is sent again anyway.
		return c.endpoint.client.Load().Store(ctx, req, attempt)
	}
	var previous verdict
	for delay := minRejectionDelay; ; attempt++ {
		var conn connTrace
		stats, err := c.send(conn.attach(ctx), req, attempt)
		current := noVerdict
		if senderAccepted(err) {
			c.accepted.add(&conn)
		} else if !isRecoverable(err) {
			current = c.judge(ctx, err, &conn)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return stats, ctx.Err() // The request was interrupted, so it must not count as rejected.
		case current == keepRequest:
			if c.limiter.Allow("rejected") {
				c.shipper.opts.Logger.Warn("Remote-write endpoint rejects this node; keeping the samples because another node may be able to send them",
					"remote_name", c.endpoint.name, "err", err)
			}
			timeutil.Sleep(ctx, delay)
			delay = min(2*delay, maxRejectionDelay)
		case current != nodeAccepted, !faultMayHaveEnded(previous, statusOf(err)):
			return stats, err
		}
		previous = current
	}
}

// judge decides about a request that has failed with rejection on conn.
func (c *sender) judge(ctx context.Context, rejection error, conn *connTrace) verdict {
	status := statusOf(rejection)
	if len(c.shipper.otherVoters()) == 0 {
		c.contentRejected(status)
		return dropRequest
	}
	probe, probed := c.probed.get(rejection)
	if !probed {
		var probeConn connTrace
		probe = c.endpoint.probe(probeConn.attach(ctx))
		if ctx.Err() != nil {
			return noVerdict
		}
		if probe.acceptsNode(status) {
			c.accepted.add(&probeConn)
			if probeConn.get().Reused && !c.accepted.contains(conn) { // See connections.go.
				return keepRequest
			}
		}
		c.probed.add(rejection, probe)
	}
	if probe.acceptsNode(status) {
		c.contentRejected(status)
		return nodeAccepted
	}
	c.failed()
	if c.othersMayDeliver(status, probe) {
		return keepRequest
	}
	return dropRequest
}

// contentRejected records that the endpoint works, if status is the usual response to bad samples.
func (c *sender) contentRejected(status int) {
	if mayConcernContent(status) {
		c.succeeded()
	}
}

// send tries a request, and records the outcome unless it takes a probe to interpret it.
func (c *sender) send(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	slow := time.AfterFunc(slowRequest, func() { c.shipper.access.requestFailed(c.endpoint.id) })
	stats, err := c.resender.store(ctx, c.endpoint, req, attempt)
	slow.Stop()
	// maxBatchDeadline must not cost samples at an endpoint that limits the rate of requests.
	if statusOf(err) == http.StatusTooManyRequests && !isRecoverable(err) {
		early := c.endpoint.sentEarlyBy(req)
		if early > 0 {
			timeutil.Sleep(ctx, early)
			stats, err = c.resender.store(ctx, c.endpoint, req, attempt+1)
		}
	}
	if senderAccepted(err) {
		c.succeeded()
	} else if ctx.Err() == nil && !mayConcernContent(statusOf(err)) {
		c.failed()
	}
	return stats, err
}

func (c *sender) failed() {
	c.shipper.access.requestFailed(c.endpoint.id)
	c.failing.Store(true)
}

func (c *sender) succeeded() {
	c.shipper.access.requestSucceeded(c.endpoint.id)
	c.failing.Store(false)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waitUntil = time.Time{}
}

// othersMayDeliver reports whether another voter may be able to deliver a request that was rejected
// with status. own is this node's probe. A voter whose access is unknown counts for dropGrace.
func (c *sender) othersMayDeliver(status int, own probeOutcome) bool {
	// The change that locked this node out, such as a new CA, may have let the others in, and their
	// probes may not show that yet.
	if c.shipper.access.workedRecently(c.endpoint.id) {
		return true
	}
	best := c.shipper.otherVoters().bestProspect(c.endpoint.id, status, own)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case best == mayDeliver:
		c.waitUntil = time.Time{}
		return true
	case best == cannotDeliver, own.ambiguous() && c.shipper.access.rejectsAllProbes(c.endpoint.id):
		return false
	case mayConcernContent(status):
		if time.Since(c.contentGraceStart) >= contentGraceInterval {
			c.contentGraceStart = time.Now()
		}
		return time.Since(c.contentGraceStart) < dropGrace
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

// bodyOf returns the start of the response body in an error of Prometheus's client, or "".
func bodyOf(err error) string {
	if statusOf(err) == 0 {
		return ""
	}
	_, body, _ := strings.Cut(err.Error(), ": ")
	return strings.TrimSpace(body)
}

// rejectsSamples reports whether status means that samples are invalid or out of order. Thanos
// responds with 409 where Prometheus responds with 400.
func rejectsSamples(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusConflict
}
