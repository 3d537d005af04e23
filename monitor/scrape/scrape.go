// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// This file has the steps of one scrape. Its spans and log messages are those of Prometheus.

// scrape requests the target, and commits its samples with the report metrics. A failed scrape has
// stale markers instead of the samples.
func (a *attempt) scrape() {
	l, metrics, start := a.loop, a.loop.pool.all.metrics, time.Now()
	ctx, span := otel.Tracer("").Start(l.pool.ctx, "scrape")
	defer span.End()
	if !l.lastStart.IsZero() {
		metrics.intervals.observe(l.Interval.String(), start.Sub(l.lastStart))
	}
	l.lastStart = start
	a.startMeter()
	defer a.finishMeter()

	// The transaction begins first, so that the merge of an island waits for its running scrapes.
	step := startStep(ctx, "newAppender")
	tx := a.begin(a.partialParams())
	step.End()
	report, scrapeErr := a.collect(ctx, tx)
	a.finishParsing(scrapeErr)
	recordResult(span, report, scrapeErr)
	if a.turn.discarded {
		_ = tx.rollback()
		l.cache.Abandon()
		return
	}
	if scrapeErr != nil {
		tx = a.markStale(tx)
	}

	report.Up = scrapeErr == nil
	report.Duration = time.Since(start) - a.turn.waited
	report.Timeout = a.timeout
	l.Target.Report(a.at, report.Duration, scrapeErr)
	step = startStep(ctx, "scrapeReport")
	err := l.cache.AppendReport(tx, report, a.at, l.settings)
	endStep(step, err)
	if err != nil {
		l.logger.Warn("Appending scrape report failed", "err", tx.end(err))
		return
	}

	step = startStep(ctx, "scrapeCommit")
	err = tx.commit()
	endStep(step, err)
	if l.job.ExtraScrapeMetricsEnabled() {
		metrics.scrapeTime.Observe(time.Since(start).Seconds())
	}
	if err != nil {
		l.logger.Error("Scrape commit failed", "err", err)
	}
}

// begin starts a transaction for the samples of a.
func (a *attempt) begin(params appender.Params) *transaction {
	params.Claim.Slot.Late = a.at.UnixMilli() - a.due.UnixMilli()
	tx := a.scraper.begin(a.loop, params, a.scraper.clockShift(a.at))
	tx.attempt = a
	return tx
}

// partialParams marks the scrape that withholds the first sample of each counter, to synthesize start
// timestamps. The cache has no metadata before that scrape, and there are no counters without metadata.
func (a *attempt) partialParams() appender.Params {
	cache := a.loop.cache
	if !a.loop.pool.all.features.SynthesizeST || cache.LengthMetadata() > 0 {
		return appender.Params{}
	}
	return appender.Params{Partial: func() bool { return cache.LengthMetadata() > 0 }}
}

// collect appends the samples of the target to tx. A panic fails only this scrape, because the same
// response would crash one node after another as the target moves.
func (a *attempt) collect(ctx context.Context, tx *transaction) (report ingest.Report, err error) {
	l := a.loop
	if err := a.scraper.targetLimit.check(l.id.job); err != nil {
		l.logFailure(err)
		return report, err
	}
	defer func() {
		reason := recover()
		if reason != nil {
			report, err = ingest.Report{}, a.handlePanic(reason)
		}
	}()
	response, err := a.fetch(ctx)
	if err != nil {
		l.logFailure(err)
		if errors.Is(err, errBodySizeLimit) {
			l.pool.all.metrics.bodySizeLimit.Inc()
			report.BodyBytes = -1
		}
		return report, err
	}

	report.BodyBytes = len(response.Body)
	step := startStep(ctx, "scrapeAppend")
	defer func() { endStep(step, err) }()
	report.Counts, err = l.cache.Append(tx, response, a.at, l.settings, l.logger)
	if err != nil {
		l.logger.Debug("Append failed", "err", err)
		a.meter.rejected = errors.Is(err, errLowMemory) || errors.Is(err, fsm.ErrTooManySeries)
	}
	return report, err
}

// fetch sends the request, and reads the response.
func (a *attempt) fetch(ctx context.Context) (_ ingest.Response, err error) {
	l := a.loop
	if l.request == nil {
		if l.request, err = l.client.newRequest(l.Target, l.Timeout); err != nil {
			return ingest.Response{}, err
		}
	}
	if err := a.scraper.suspects.Check(quarantine.Scrape, l.redactedURL); err != nil {
		return ingest.Response{}, &url.Error{Op: "Get", URL: l.request.URL.Redacted(), Err: err}
	}
	var cancel context.CancelFunc
	if a.mayExtend {
		ctx, cancel = withExtensibleTimeout(ctx, a.timeout, a.extendTimeout)
	} else {
		ctx, cancel = context.WithTimeout(ctx, a.timeout)
	}
	defer cancel()

	requestCtx, step := ctx, trace.SpanFromContext(ctx)
	if step.SpanContext().IsValid() {
		requestCtx, step = otel.Tracer("").Start(ctx, "scrapeRequest",
			trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(attribute.String("url", l.request.URL.Redacted())))
	}
	resp, err := l.client.do(requestCtx, l.request)
	step.End()
	if err != nil {
		return ingest.Response{}, err
	}
	defer resp.Body.Close()
	step = startStep(ctx, "scrapeRead")
	err = a.readResponse(ctx, cancel, resp)
	endStep(step, err)
	return ingest.Response{Body: a.meter.response(), ContentType: resp.Header.Get("Content-Type")}, err
}

// markStale discards the samples of a failed scrape, and returns a transaction with its stale markers.
func (a *attempt) markStale(tx *transaction) *transaction {
	restart := func() {
		_ = tx.rollback() // It fails only if it is repeated.
		tx = a.begin(appender.Params{})
	}
	if tx.samples > 0 || a.meter.uncached > 0 { // New metadata would make the transaction partial.
		restart()
	}
	if err := a.loop.cache.MarkStale(tx, a.at); err != nil {
		a.loop.logger.Warn("Append failed", "err", err)
		restart()
	}
	return tx
}

// logFailure logs a failed request, also to the job's scrape_failure_log_file.
func (l *loop) logFailure(err error) {
	l.logger.Debug("Scrape failed", "err", err)
	file := l.pool.failureLog.Load()
	if file != nil {
		slog.New(file).Error(err.Error(), "job_name", l.id.job, "target", l.Target.String())
	}
}

// startStep starts a child of the span in ctx. If tracing is off, it returns that span, which ignores
// all calls.
func startStep(ctx context.Context, name string) trace.Span {
	span := trace.SpanFromContext(ctx)
	if span.SpanContext().IsValid() {
		_, span = otel.Tracer("").Start(ctx, name)
	}
	return span
}

func endStep(span trace.Span, err error) {
	recordError(span, err)
	span.End()
}

func recordResult(span trace.Span, r ingest.Report, err error) {
	if span.IsRecording() {
		span.SetAttributes(attribute.Int("samples_scraped", r.Scraped), attribute.Int("samples_added", r.Kept),
			attribute.Int("series_added", r.Added), attribute.Int("bytes", r.BodyBytes))
		recordError(span, err)
	}
}

func recordError(span trace.Span, err error) {
	if err != nil {
		span.RecordError(err)
		span.SetStatus(codes.Error, err.Error())
	}
}
