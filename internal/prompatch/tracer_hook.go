// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/embedded"
	"go.opentelemetry.io/otel/trace/noop"
)

var (
	installTracerHookMu sync.Mutex
	tracerHook          hookProvider
	// defaultProvider is OpenTelemetry's placeholder. It forwards to the first provider that is
	// set, which may be the hook, so the hook must never forward to it.
	defaultProvider = otel.GetTracerProvider()
)

// InstallTracerHook makes WithCheckpoint work, by wrapping the global OpenTelemetry tracer provider. All
// spans still reach the wrapped provider. Call it before the first query, and again whenever another
// provider may have been set, as tracing.Manager.ApplyConfig does. It does nothing if the hook is
// already in place. Safe for concurrent use.
func InstallTracerHook() {
	installTracerHookMu.Lock()
	defer installTracerHookMu.Unlock()
	current := otel.GetTracerProvider()
	switch current {
	case &tracerHook:
		return
	case defaultProvider:
		current = noop.NewTracerProvider()
	}
	tracerHook.next.Store(&current)
	otel.SetTracerProvider(&tracerHook)
}

// hookProvider is a tracer provider that intercepts the spans of PromQL evaluations.
type hookProvider struct {
	embedded.TracerProvider
	next atomic.Pointer[trace.TracerProvider] // The wrapped provider.
}

// Tracer implements trace.TracerProvider.
func (p *hookProvider) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	if p == &tracerHook && name == "" && len(options) == 0 {
		return unnamedTracer
	}
	return &hookTracer{provider: p, name: name, options: options}
}

// unnamedTracer is the tracer that Prometheus requests for each of its spans.
var unnamedTracer = &hookTracer{provider: &tracerHook}

type hookTracer struct {
	embedded.Tracer
	provider *hookProvider
	name     string
	options  []trace.TracerOption
}

// Start implements trace.Tracer.
func (t *hookTracer) Start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	if name == evaluationSpanName {
		ctx = evaluationContext(ctx)
	}
	next := *t.provider.next.Load()
	_, tracingIsOff := next.(noop.TracerProvider)
	if tracingIsOff {
		return ctx, disabledSpan // A query has a dozen spans, and each would derive a context.
	}
	return next.Tracer(t.name, t.options...).Start(ctx, name, options...)
}

var disabledSpan trace.Span = noop.Span{}
