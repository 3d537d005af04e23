// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/redact"
)

const (
	// readProbeWait is how long after its start reads wait for a probe.
	readProbeWait = time.Second
	// readProbeInterval is the minimum time between two probes in an outage.
	readProbeInterval = 5 * time.Second
)

var errReadOutage = errors.New("skipped the endpoint because a request has timed out and it has not responded since")

// failFastClient skips a remote-read endpoint that does not respond. Otherwise every rule would wait
// for remote_timeout before it is evaluated on the local samples.
//
// A timeout alone is no proof of an outage, because the query may be expensive. So the reads after
// it first wait for a cheap probe, and any response to a probe ends the outage.
type failFastClient struct {
	remote.ReadClient
	*readHealth
}

// readHealth is the state of a failFastClient. It survives reloads that do not change the endpoint.
type readHealth struct {
	mu     sync.Mutex    // Protects the fields below.
	outage chan struct{} // Closed when the suspected outage ends. Nil if there is none.
	probed time.Time     // The start of the outage's latest probe.
}

func (c *failFastClient) Read(ctx context.Context, query *prompb.Query, sorted bool) (storage.SeriesSet, error) {
	if err := c.awaitResponsive(ctx, query); err != nil {
		return nil, err
	}
	set, err := c.ReadClient.Read(ctx, query, sorted)
	if errors.Is(err, context.DeadlineExceeded) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.outage == nil {
			c.outage, c.probed = make(chan struct{}), time.Time{}
		}
	}
	return set, redact.Error(err) // Clients see the error, which may quote an OAuth2 token URL.
}

func (c *failFastClient) awaitResponsive(ctx context.Context, query *prompb.Query) error {
	c.mu.Lock()
	if c.outage != nil && time.Since(c.probed) >= readProbeInterval {
		c.probed = time.Now()
		go c.probe(query.EndTimestampMs)
	}
	outage, probed := c.outage, c.probed
	c.mu.Unlock()
	if outage == nil {
		return nil
	}
	defer cpu.Block(ctx)()
	select {
	case <-outage:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(readProbeWait - time.Since(probed)):
		return errReadOutage
	}
}

// probe selects a metric that does not exist. The client limits the request to remote_timeout.
func (c *failFastClient) probe(at int64) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel() // Closes a streamed response.
	_, err := c.ReadClient.Read(ctx, &prompb.Query{
		StartTimestampMs: at, EndTimestampMs: at,
		Matchers: []*prompb.LabelMatcher{{Name: "__name__", Value: "remote_read_probe"}},
	}, false)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.outage != nil && !errors.Is(err, context.DeadlineExceeded) {
		close(c.outage)
		c.outage = nil
	}
}
