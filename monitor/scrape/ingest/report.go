// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// reportNames lists the report metrics. The suffix identifies them, see appender.IsReportMetric.
var reportNames = [...]string{
	"up\xff",
	"scrape_duration_seconds\xff",
	"scrape_samples_scraped\xff",
	"scrape_samples_post_metric_relabeling\xff",
	"scrape_series_added\xff",
	// These need extra_scrape_metrics.
	"scrape_timeout_seconds\xff",
	"scrape_sample_limit\xff",
	"scrape_body_size_bytes\xff",
}

const usualReports = 5

// Report describes a scrape.
type Report struct {
	Up                bool
	Duration, Timeout time.Duration
	BodyBytes         int // -1 if the response exceeds body_size_limit.
	Counts
}

// AppendReport appends the report metrics of a scrape, after its samples.
func (c *Cache) AppendReport(app Appender, r Report, at time.Time, s *Settings) error {
	var up float64
	if r.Up {
		up = 1
	}
	values := [len(reportNames)]float64{
		up, r.Duration.Seconds(), float64(r.Scraped), float64(r.Kept), float64(r.Added),
		r.Timeout.Seconds(), float64(s.job.SampleLimit), float64(r.BodyBytes),
	}
	return c.appendReports(app, values[:s.reports()], at, s, false)
}

// AppendDown appends only the metric up, with the value 0.
func (c *Cache) AppendDown(app Appender, at time.Time, s *Settings) error {
	return c.appendReports(app, []float64{0}, at, s, true)
}

// MarkReportStale appends stale markers for the report metrics of a target that has ended.
func (c *Cache) MarkReportStale(app Appender, at time.Time, s *Settings) error {
	var values []float64
	for range s.reports() {
		values = append(values, staleNaN)
	}
	return c.appendReports(app, values, at, s, true)
}

func (s *Settings) reports() int {
	if s.job.ExtraScrapeMetricsEnabled() {
		return len(reportNames)
	}
	return usualReports
}

func (c *Cache) appendReports(app Appender, values []float64, at time.Time, s *Settings, onlyInOrder bool) error {
	if len(c.reports) < len(values) {
		c.reports = make([]series, len(values))
	}
	sample := new(Sample)
	for i, v := range values {
		x, name := &c.reports[i], reportNames[i]
		switch {
		case x.labels.IsEmpty():
			x.labels = labels.NewBuilder(s.targetLabels).Set(model.MetricNameLabel, name[:len(name)-1]).Labels()
		case !x.stored:
			c.shareLabels(x)
		}
		*sample = Sample{Ref: x.ref, Labels: x.labels, T: at.UnixMilli(), V: v}
		sample.Options.MetricFamilyName = name
		sample.Options.RejectOutOfOrder = onlyInOrder
		ref, err := app.Append(sample)
		if err == nil {
			x.ref = ref
		} else if !isCollision(err) {
			return err
		}
	}
	return nil
}
