// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"bytes"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/monitor/appender"
	own "github.com/deucaliondb/deucalion/storage"
)

// labelTooLongPanic is the value with which Prometheus panics on a label larger than 16 MiB.
const labelTooLongPanic = "String too long to encode as label."

// metricNamePattern matches the plain or quoted name at the start of a line in the text formats.
var metricNamePattern = regexp.MustCompile(`^(?:\{")?([\pL\w:.-]+)[{" ]`)

// explainPanic returns the error for a scrape of body that panicked.
func explainPanic(reason any, body []byte) error {
	if reason != labelTooLongPanic {
		return fmt.Errorf("the scrape panicked: %v", reason)
	}
	for line := range bytes.Lines(body) {
		if len(line) <= own.MaxLabelBytes {
			continue
		}
		if match := metricNamePattern.FindSubmatch(line); match != nil {
			return fmt.Errorf("labels are too large (metric: %.50s, limit: %d)", match[1], own.MaxLabelBytes)
		}
	}
	return fmt.Errorf("labels are too large (limit: %d)", own.MaxLabelBytes)
}

// handlePanic turns a scrape that panicked into a failed scrape. At this point Prometheus has
// already reported the target as healthy, and the appender has discarded the samples. See
// appender.Panicking.
func (s *Scraper) handlePanic(a *scrapeGuard, reason any, stack []byte) {
	s.panics.Inc()
	err := explainPanic(reason, a.loop.response())
	at, took := a.target.LastScrape(), time.Since(a.attempt.start)
	a.target.Report(at, took, err)
	if a.lastErr == nil || a.lastErr.Error() != err.Error() { // Do not log the same error repeatedly.
		s.logger.Error("Scrape panicked", "target", a.target, "err", err, "stack", string(stack))
	}
	var written sync.WaitGroup
	written.Go(func() { // Use a new goroutine, because appender.Panicking is still true on this one.
		if err := s.writeFailedScrape(a.attempt, took); err != nil {
			s.logger.Error("Scrape commit failed", "target", a.target, "err", err)
		}
	})
	written.Wait()
}

// writeFailedScrape writes the report metrics of a failed scrape, such as up. The appender adds the
// stale markers for the series of the previous scrape.
func (s *Scraper) writeFailedScrape(a *attempt, took time.Duration) error {
	report := map[string]float64{
		"up": 0, "scrape_duration_seconds": took.Seconds(), "scrape_samples_scraped": 0,
		"scrape_samples_post_metric_relabeling": 0, "scrape_series_added": 0,
	}
	return a.writeReport(appender.Params{}, report)
}
