// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/embedded"
	"go.opentelemetry.io/otel/trace/noop"
)

// Names that package scrape uses in its traces. They are not part of its API.
const (
	scrapeSpanName  = "scrape" // The parent of the other spans.
	requestSpanName = "scrapeRequest"
	reportSpanName  = "scrapeReport"
	commitSpanName  = "scrapeCommit"
)

// ScrapeObserver follows the steps of a single scrape. Its methods are called on the scrape's
// goroutine, in the order listed. A scrape that fails may skip any of them except Done.
type ScrapeObserver interface {
	// BeforeRequest is called before the HTTP request is sent. It returns the context to use for
	// the request. Canceling that context fails the scrape.
	BeforeRequest(ctx context.Context) context.Context
	// AfterParse is called when the body has been parsed, before the report metrics are appended.
	AfterParse()
	// BeforeCommit is called before the appender is committed.
	BeforeCommit()
	// Panicked is called if the scrape panicked. The panic has been recovered, and the scrape loop
	// continues with the next scrape.
	Panicked(reason any, stack []byte)
	// Done is called last, after Prometheus has recorded the target's health.
	Done()
}

var (
	installScrapeHookMu sync.Mutex
	scrapeHook          hookProvider
	// defaultProvider is OpenTelemetry's placeholder. It forwards to the first provider that is
	// set, which may be the hook, so the hook must never forward to it.
	defaultProvider = otel.GetTracerProvider()
)

// InstallScrapeHook makes ScrapeLoop.Observe work, by wrapping the global OpenTelemetry tracer
// provider. All spans still reach the wrapped provider. Call it before the first scrape, and again
// whenever another provider may have been set, as tracing.Manager.ApplyConfig does. It does nothing
// if the hook is already in place. Safe for concurrent use.
//
// Why: a response that makes the parser panic would crash one node after another as the target
// moves between them. Scrapes run on Prometheus's goroutines, and no option wraps them. However,
// each scrape is a span that is ended by a deferred call, and a deferred call can recover a panic.
// The child spans mark the steps at which the scraper limits memory use and checks the quarantine.
//
// Relies on: the span names above; the scrape span being started with the context of the loop's
// appenders; and its End being deferred directly and before anything else. A scrape that panics
// still commits, which appender.Panicking detects.
//
// If that changes: scraping continues, but silently loses panic recovery, the memory limits of
// scrapes, or crash-loop protection. Only the tests detect this.
//
// Tests: TestScrapeHook, and TestScrapePanicIsRecovered and TestTargetLimitCountsForCluster in
// monitor/scrape.
//
// Upstream fix: a field of scrape.Options for a middleware around each scrape and its steps.
//
// In Prometheus 3.17.0-rc.0, a scrape opens its appender after its request instead of before. An
// observer is attached before the scrape starts, so it does not depend on that order, but it does
// depend on the names and contexts of the spans. The tests above fail if a step is skipped or comes
// too late, which would disable the quarantine, target_limit or the memory limits.
func InstallScrapeHook() {
	installScrapeHookMu.Lock()
	defer installScrapeHookMu.Unlock()
	current := otel.GetTracerProvider()
	switch current {
	case &scrapeHook:
		return
	case defaultProvider:
		current = noop.NewTracerProvider()
	}
	scrapeHook.next.Store(&current)
	otel.SetTracerProvider(&scrapeHook)
}

// Observe sets the observer of the loop's following scrapes, or removes it if observer is nil. Call
// it between scrapes. The observer is called only if the hook is installed.
func (l *ScrapeLoop) Observe(observer ScrapeObserver) { l.observer = observer }

// scrapeLoopKey is the key of the *ScrapeLoop in the context with which a scrape starts its span.
type scrapeLoopKey struct{}

// hookProvider is a tracer provider that intercepts the spans of scrapes and of PromQL evaluations.
type hookProvider struct {
	embedded.TracerProvider
	next atomic.Pointer[trace.TracerProvider] // The wrapped provider.
}

// Tracer implements trace.TracerProvider.
func (p *hookProvider) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	if p == &scrapeHook && name == "" && len(options) == 0 {
		return unnamedTracer
	}
	return &hookTracer{provider: p, name: name, options: options}
}

// unnamedTracer is the tracer that Prometheus requests for each of its spans.
var unnamedTracer = &hookTracer{provider: &scrapeHook}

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
	parent, _ := trace.SpanFromContext(ctx).(*scrapeSpan)
	next := *t.provider.next.Load()
	_, tracingIsOff := next.(noop.TracerProvider)
	span := disabledSpan
	if !tracingIsOff { // A query or a scrape has a dozen spans, and each would derive a context.
		ctx, span = next.Tracer(t.name, t.options...).Start(ctx, name, options...)
	}
	if parent != nil {
		ctx = parent.beforeStep(ctx, name)
	}
	if name != scrapeSpanName || t.name != "" {
		return ctx, span
	}
	loop, ok := ctx.Value(scrapeLoopKey{}).(*ScrapeLoop)
	if !ok || loop.observer == nil {
		return ctx, span
	}
	s := &scrapeSpan{Span: span, observer: loop.observer}
	return trace.ContextWithSpan(ctx, s), s
}

var disabledSpan trace.Span = noop.Span{}

// scrapeSpan wraps the span of a whole scrape.
type scrapeSpan struct {
	trace.Span
	observer ScrapeObserver
}

// beforeStep notifies the observer that the named child span has started. It returns the context
// for that span.
func (s *scrapeSpan) beforeStep(ctx context.Context, name string) context.Context {
	switch name {
	case requestSpanName:
		return s.observer.BeforeRequest(ctx)
	case reportSpanName:
		s.observer.AfterParse()
	case commitSpanName:
		s.observer.BeforeCommit()
	}
	return ctx
}

// End implements trace.Span. It recovers a panic of the scrape.
func (s *scrapeSpan) End(options ...trace.SpanEndOption) {
	// recover works only in the deferred function itself, so it cannot move to a helper.
	if reason := recover(); reason != nil {
		s.observer.Panicked(reason, debug.Stack())
	}
	s.observer.Done()
	s.Span.End(options...)
}
