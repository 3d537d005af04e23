// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"time"

	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/scrape"
	"go.opentelemetry.io/contrib/instrumentation/net/http/httptrace/otelhttptrace"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// client sends the requests of a job. It is immutable.
type client struct {
	err error // If it is set, all requests fail with it, and the other fields are zero.

	base          *http.Client // Has the connections.
	plain, traced http.Client
	accept        string
	encodings     string
}

// newClient returns a client that connects to a Unix socket, or by TCP if socket is empty.
func newClient(job *config.ScrapeConfig, socket string, zstd bool, options []common.HTTPClientOption) (*client, error) {
	base, err := common.NewClientFromConfig(job.HTTPClientConfig, job.JobName, options...)
	if err != nil {
		return nil, fmt.Errorf("error creating HTTP client: %w", err)
	}
	escaping, err := config.ToEscapingScheme(job.MetricNameEscapingScheme, job.MetricNameValidationScheme)
	if err != nil {
		return nil, fmt.Errorf("invalid metric name escaping scheme, %w", err)
	}
	c := &client{base: base, plain: *base, traced: *base, accept: acceptHeader(job.ScrapeProtocols, escaping), encodings: "identity"}
	c.plain.Transport = transport.TrackRequests(base.Transport, socket)
	c.traced.Transport = otelhttp.NewTransport(c.plain.Transport, otelhttp.WithClientTrace(func(ctx context.Context) *httptrace.ClientTrace {
		return otelhttptrace.NewClientTrace(ctx, otelhttptrace.WithoutSubSpans())
	}))
	if job.EnableCompression {
		c.encodings = "gzip"
	}
	if job.EnableCompression && zstd {
		c.encodings = "zstd,gzip"
	}
	return c, nil
}

// acceptHeader lists the protocols with Prometheus's falling weights.
func acceptHeader(protocols []config.ScrapeProtocol, escaping model.EscapingScheme) string {
	var header strings.Builder
	weight := len(config.ScrapeProtocolsHeaders) + 1
	for _, p := range protocols {
		header.WriteString(config.ScrapeProtocolsHeaders[p])
		switch p {
		case config.PrometheusText1_0_0, config.OpenMetricsText1_0_0, config.OpenMetricsText2_0_0:
			fmt.Fprintf(&header, ";%s=%s", model.EscapingKey, escaping)
		}
		fmt.Fprintf(&header, ";q=0.%d,", weight)
		weight--
	}
	fmt.Fprintf(&header, "*/*;q=0.%d", weight)
	return header.String()
}

func (c *client) closeIdleConnections() { c.base.CloseIdleConnections() }

// newRequest returns the request for all scrapes of a target.
func (c *client) newRequest(t *scrape.Target, timeout time.Duration) (*http.Request, error) {
	if c.err != nil {
		return nil, c.err
	}
	req, err := http.NewRequest(http.MethodGet, t.URL().String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", c.accept)
	req.Header.Set("Accept-Encoding", c.encodings)
	req.Header.Set("User-Agent", scrape.UserAgent)
	req.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", strconv.FormatFloat(timeout.Seconds(), 'f', -1, 64))
	return req, nil
}

// do sends a request. The instrumented transport is costly even if tracing is off.
func (c *client) do(ctx context.Context, req *http.Request) (*http.Response, error) {
	if trace.SpanContextFromContext(ctx).IsValid() {
		return c.traced.Do(req.WithContext(ctx))
	}
	return c.plain.Do(req.WithContext(ctx))
}

// withExtensibleTimeout is like context.WithTimeout, but doubles the timeout if extend returns true. It
// calls extend on another goroutine, and only once the timeout has passed.
func withExtensibleTimeout(parent context.Context, timeout time.Duration, extend func() bool) (context.Context, context.CancelFunc) {
	regular := time.Now().Add(timeout)
	extended := regular.Add(timeout)
	longest, release := context.WithDeadline(parent, extended)
	expiry, expire := context.WithCancelCause(longest)
	timer := time.AfterFunc(timeout, func() {
		if !extend() {
			expire(context.DeadlineExceeded)
		}
	})
	return extensibleContext{context.WithoutCancel(parent), expiry, regular, extended}, func() {
		timer.Stop()
		expire(nil)
		release()
	}
}

// extensibleContext ends like a context with a deadline. The cause of a cancellation would not do,
// because the HTTP/2 client reports only Err.
type extensibleContext struct {
	context.Context   // Provides the values.
	expiry            context.Context
	regular, extended time.Time
}

func (c extensibleContext) Done() <-chan struct{} { return c.expiry.Done() }

func (c extensibleContext) Err() error { return context.Cause(c.expiry) }

// Deadline includes the extension only once it is in use. It is meant for a target that responds late,
// and must not prolong other waits, such as that for memory.
func (c extensibleContext) Deadline() (time.Time, bool) {
	if time.Now().Before(c.regular) {
		return c.regular, true
	}
	return c.extended, true
}
