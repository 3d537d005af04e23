// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/scrape"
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
	// runningScrapes maps a *scrape.Target to the *scrapeSpan of its running scrape.
	runningScrapes sync.Map
)

// InstallScrapeHook makes ObserveScrape work, by wrapping the global OpenTelemetry tracer provider.
// All spans still reach the wrapped provider. Call it before the first scrape, and again whenever
// another provider may have been set, as tracing.Manager.ApplyConfig does. It does nothing if the
// hook is already in place. Safe for concurrent use.
//
// Why: a response that makes the parser panic would crash one node after another as the target
// moves between them. Scrapes run on Prometheus's goroutines, and no option wraps them. However,
// each scrape is a span that is ended by a deferred call, and a deferred call can recover a panic.
// The child spans mark the steps at which the scraper limits memory use and checks the quarantine.
//
// Relies on: the span names above; the scrape span's End being deferred directly and
// before anything else; and each scrape creating its appender after it starts that span and before
// it sends the request. A scrape that panics still commits, which appender.Panicking detects.
//
// If that changes: scraping continues, but silently loses panic recovery, the memory limits of
// scrapes, or crash-loop protection. Only the tests detect this.
//
// Tests: TestScrapeHook, and TestScrapePanicIsRecovered in monitor/scraper.
//
// Upstream fix: a field of scrape.Options for a middleware around each scrape and its steps.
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

// ObserveScrape attaches an observer to the running scrape of target. It does nothing if the hook
// is not installed, no scrape of target is running, or the scrape already has an observer.
//
// Call it from the AppenderV2 method of the scrape manager's appendable. The hook is shared by the
// whole process, and the appendable is what ties a scrape to its manager. The manager needs the
// option PassMetadataInContext, which puts the target in the context.
func ObserveScrape(target *scrape.Target, observer ScrapeObserver) {
	if span, ok := runningScrapes.Load(target); ok {
		span.(*scrapeSpan).observer.CompareAndSwap(nil, &observer)
	}
}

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
	target, ok := scrape.TargetFromContext(ctx)
	if !ok {
		return ctx, span
	}
	s := &scrapeSpan{Span: span, target: target}
	runningScrapes.Store(target, s)
	return trace.ContextWithSpan(ctx, s), s
}

var disabledSpan trace.Span = noop.Span{}

// scrapeSpan wraps the span of a whole scrape.
type scrapeSpan struct {
	trace.Span
	target   *scrape.Target
	observer atomic.Pointer[ScrapeObserver] // Nil until ObserveScrape is called.
}

// beforeStep notifies the observer that the named child span has started. It returns the context
// for that span.
func (s *scrapeSpan) beforeStep(ctx context.Context, name string) context.Context {
	o := s.observer.Load()
	if o == nil {
		return ctx
	}
	switch name {
	case requestSpanName:
		return (*o).BeforeRequest(ctx)
	case reportSpanName:
		(*o).AfterParse()
	case commitSpanName:
		(*o).BeforeCommit()
	}
	return ctx
}

// End implements trace.Span. It recovers a panic of the scrape if the scrape has an observer.
func (s *scrapeSpan) End(options ...trace.SpanEndOption) {
	runningScrapes.CompareAndDelete(s.target, s)
	if o := s.observer.Load(); o != nil {
		// recover works only in the deferred function itself, so it cannot move to a helper.
		if reason := recover(); reason != nil {
			(*o).Panicked(reason, debug.Stack())
		}
		(*o).Done()
	}
	s.Span.End(options...)
}
