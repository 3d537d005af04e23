// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/pdata/ptrace/ptraceotlp"
)

// collector is an OTLP endpoint that records spans.
type collector struct {
	mu    sync.Mutex // protects spans
	spans []ptrace.Span
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	req := ptraceotlp.NewExportRequest()
	if err == nil {
		err = req.UnmarshalProto(body)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range req.Traces().ResourceSpans().All() {
		for _, scope := range resource.ScopeSpans().All() {
			for _, span := range scope.Spans().All() {
				c.spans = append(c.spans, span)
			}
		}
	}
	w.Header().Set("Content-Type", "application/x-protobuf")
}

// serverSpans returns the spans of the HTTP requests to path.
func (c *collector) serverSpans(path string) (found []ptrace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if s.Kind() == ptrace.SpanKindServer && strings.HasSuffix(s.Name(), " "+path) {
			found = append(found, s)
		}
	}
	return found
}

// children returns the direct children of a span.
func (c *collector) children(of ptrace.Span) (found []ptrace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if s.TraceID() == of.TraceID() && s.ParentSpanID() == of.SpanID() {
			found = append(found, s)
		}
	}
	return found
}

// Each request creates a span, which joins the client's trace if there is one. The spans of the
// query engine are its children.
func TestTracing(t *testing.T) {
	t.Parallel()
	spans := &collector{}
	s := httptest.NewServer(spans)
	defer s.Close()
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "tracing: {endpoint: %q, client_type: http, insecure: true, sampling_fraction: 1}",
		strings.TrimPrefix(s.URL, "http://")), 0o600))
	base := launch(t, t.TempDir(), "--config.file="+file).ready(t)

	const query, trace, parent = "/api/v1/query", "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	request := func(path, traceparent string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+path, nil)
		require.NoError(t, err)
		if traceparent != "" {
			req.Header.Set("traceparent", traceparent)
		}
		res, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, 200, res.StatusCode)
	}
	request(query+"?query=1", "")
	request("/api/v1/labels", "00-"+trace+"-"+parent+"-01")
	// The client did not sample this trace.
	request("/api/v1/series?match[]=up", "00-"+trace+"-"+parent+"-00")

	await := func(path string) (span ptrace.Span) {
		require.Eventually(t, func() bool { // The exporter sends a batch every 5 seconds.
			found := spans.serverSpans(path)
			if len(found) > 0 {
				span = found[0]
			}
			return len(found) == 1
		}, 60*time.Second, 50*time.Millisecond, path)
		return span
	}
	own := await(query)
	require.Equal(t, "GET "+query, own.Name())
	require.True(t, own.ParentSpanID().IsEmpty())
	require.Eventually(t, func() bool { return len(spans.children(own)) > 0 }, 60*time.Second, 50*time.Millisecond, "no spans from the query engine")
	theirs := await("/api/v1/labels")
	require.Equal(t, trace, theirs.TraceID().String())
	require.Equal(t, parent, theirs.ParentSpanID().String())
	request("/api/v1/metadata", "")
	await("/api/v1/metadata")
	require.Empty(t, spans.serverSpans("/api/v1/series"))
}
