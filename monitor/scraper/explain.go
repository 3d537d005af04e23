// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	own "github.com/deucaliondb/deucalion/storage"
)

// labelTooLongPanic is the value with which Prometheus panics on a label larger than 16 MiB.
const labelTooLongPanic = "String too long to encode as label."

// activeJobs holds the jobs and targets that this node currently scrapes.
type activeJobs struct {
	configs map[string]*config.ScrapeConfig
	targets keySets
}

// explainPanic returns the error for a scrape that panicked. The panic does not identify the metric
// that caused it, so explainPanic repeats the parsing.
func (s *Scraper) explainPanic(a *attempt, reason any) error {
	generic := fmt.Errorf("the scrape panicked: %v", reason)
	job, err := prompatch.ScrapeConfigOf(a.target)
	if err != nil {
		return generic
	}
	body, kind := a.loop.response()
	metric, panicked := s.replay(a.target, job, body, kind)
	switch {
	case panicked == nil:
		return generic
	case panicked == labelTooLongPanic:
		return fmt.Errorf("labels are too large (metric: %.50s, limit: %d)", metric, own.MaxLabelBytes)
	default:
		return fmt.Errorf("the scrape panicked (metric: %.50s): %v", metric, panicked)
	}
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
