// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"

	own "github.com/deucaliondb/deucalion/storage"
)

// labelTooLongPanic is the value with which Prometheus panics on a label larger than 16 MiB.
const labelTooLongPanic = "String too long to encode as label."

// activeJobs holds the jobs and targets that this node currently scrapes.
type activeJobs struct {
	configs map[string]*config.ScrapeConfig
	targets keySets
}

// jobOf returns the configuration of a target, which scrape.Target does not expose. It returns nil
// if this node no longer scrapes the target.
func (s *Scraper) jobOf(t *scrape.Target) *config.ScrapeConfig {
	now := s.active.Load()
	unique := targetHash(labels.NewBuilder(labels.EmptyLabels()), t)
	for job, targets := range now.targets {
		if targets[unique] {
			return now.configs[job]
		}
	}
	return nil
}

// explainPanic returns the error for a scrape that panicked. The panic does not identify the metric
// that caused it, so explainPanic fetches the target again and repeats the parsing.
func (s *Scraper) explainPanic(t *scrape.Target, reason any) error {
	generic := fmt.Errorf("the scrape panicked: %v", reason)
	job := s.jobOf(t)
	if job == nil {
		return generic
	}
	body, kind, err := s.fetch(t, job)
	if err != nil {
		return generic
	}
	metric, panicked := s.replay(t, job, body, kind)
	switch {
	case panicked == nil:
		return generic
	case panicked == labelTooLongPanic:
		return fmt.Errorf("labels are too large (metric: %.50s, limit: %d)", metric, own.MaxLabelBytes)
	default:
		return fmt.Errorf("the scrape panicked (metric: %.50s): %v", metric, panicked)
	}
}

// fetch requests a target's metrics in the same way as a scrape.
func (s *Scraper) fetch(t *scrape.Target, job *config.ScrapeConfig) (body []byte, contentType string, err error) {
	timeout, err := model.ParseDuration(t.GetValue(model.ScrapeTimeoutLabel))
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeout(s.ctx, time.Duration(timeout))
	defer cancel()
	var options []common.HTTPClientOption
	if socket := t.GetValue(scrape.UnixSocketLabel); socket != "" {
		options = append(options, common.WithDialContextFunc(func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		}))
	}
	client, err := common.NewClientFromConfig(job.HTTPClientConfig, job.JobName, append(options, s.options.HTTPClientOptions...)...)
	if err != nil {
		return nil, "", err
	}
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.URL().String(), http.NoBody)
	if err != nil {
		return nil, "", err
	}
	req.Header.Set("Accept", acceptHeader(job))
	req.Header.Set("Accept-Encoding", "gzip")
	req.Header.Set("User-Agent", scrape.UserAgent)
	resp, err := client.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	var from io.Reader = resp.Body
	if resp.Header.Get("Content-Encoding") == "gzip" {
		if from, err = gzip.NewReader(resp.Body); err != nil {
			return nil, "", err
		}
	}
	body, err = io.ReadAll(io.LimitReader(from, int64(job.BodySizeLimit)))
	return body, resp.Header.Get("Content-Type"), err
}

// acceptHeader returns the Accept header that Prometheus sends for a job.
func acceptHeader(job *config.ScrapeConfig) string {
	// Validated when the configuration was loaded.
	escaping, _ := config.ToEscapingScheme(job.MetricNameEscapingScheme, job.MetricNameValidationScheme)
	var formats []string
	for i, p := range job.ScrapeProtocols {
		format := config.ScrapeProtocolsHeaders[p]
		if p == config.PrometheusText1_0_0 || p == config.OpenMetricsText1_0_0 || p == config.OpenMetricsText2_0_0 {
			format += ";" + model.EscapingKey + "=" + escaping.String()
		}
		formats = append(formats, fmt.Sprintf("%s;q=0.%d", format, len(job.ScrapeProtocols)+1-i))
	}
	return strings.Join(append(formats, "*/*;q=0.1"), ",")
}

// replay parses and relabels a response as a scrape does. If that panics, it returns the current
// metric and the panic value.
func (s *Scraper) replay(t *scrape.Target, job *config.ScrapeConfig, body []byte, contentType string) (metric string, panicked any) {
	defer func() { panicked = recover() }()
	p, _ := textparse.New(body, contentType, labels.NewSymbolTable(), textparse.ParserOptions{
		EnableTypeAndUnitLabels:                 s.options.EnableTypeAndUnitLabels,
		IgnoreNativeHistograms:                  !job.ScrapeNativeHistogramsEnabled(),
		ConvertClassicHistogramsToNHCB:          job.ConvertClassicHistogramsToNHCBEnabled(),
		KeepClassicOnClassicAndNativeHistograms: job.AlwaysScrapeClassicHistogramsEnabled(),
		OpenMetricsSkipSTSeries:                 s.options.ParseST,
		EnableOpenMetrics2:                      s.options.EnableOpenMetrics2,
		FallbackContentType:                     job.ScrapeFallbackProtocol.HeaderMediaType(),
	})
	if p == nil {
		return "", nil
	}
	var series []byte
	var ls labels.Labels
	b := labels.NewBuilder(ls)
	for {
		kind, err := p.Next()
		if err != nil {
			return "", nil
		}
		switch kind {
		case textparse.EntryType:
			series, _ = p.Type()
		case textparse.EntryHelp:
			series, _ = p.Help()
		case textparse.EntryHistogram:
			series, _, _, _ = p.Histogram()
		case textparse.EntrySeries:
			series, _, _ = p.Series()
		default:
			continue
		}
		metric = metricName(series)
		if kind != textparse.EntryHistogram && kind != textparse.EntrySeries {
			continue
		}
		p.Labels(&ls)
		b.Reset(ls)
		t.LabelsRange(func(l labels.Label) { b.Set(l.Name, l.Value) })
		relabel.ProcessBuilder(b, job.MetricRelabelConfigs...)
		b.Labels()
		p.StartTimestamp()
		for p.Exemplar(&exemplar.Exemplar{}) {
		}
	}
}

// metricName extracts the metric name from a series as Prometheus's parsers return it, which is the
// name followed by the labels.
func metricName(series []byte) string {
	name := bytes.TrimLeft(series, `{"`)
	if end := bytes.IndexFunc(name, func(r rune) bool { return r == '{' || r == '"' || r == utf8.RuneError }); end >= 0 {
		name = name[:end]
	}
	return string(name)
}
