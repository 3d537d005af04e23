// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// facts is a set of lines that describe what a side has done. A line begins with its source, such as
// "stored" or the name of an endpoint. Most continue with the job, the series and a sample:
//
//	stored ordinary jobs_total{instance="ordinary.test:80",site="test"} 3@3
//	v2 ordinary intermittent{instance="ordinary.test:80",site="test"} stale@7
//
// The second occurrence of a sample ends in " again".
type facts map[string]bool

func (f facts) add(format string, args ...any) { f[fmt.Sprintf(format, args...)] = true }

// observer collects the facts of one side.
type observer struct {
	*scriptedSide
	facts facts
	end   time.Time // The end of the period in which rule results are compared.
}

func observe(t *testing.T, s *scriptedSide, end time.Time) facts {
	o := &observer{scriptedSide: s, facts: facts{}, end: end}
	for key, samples := range harness.ReadAll(t, s.servers[0]) {
		for _, sample := range samples {
			o.addSample("stored", parseSeries(key), sample)
		}
	}
	for endpoint := range recorderOptions {
		for _, request := range s.recorder.received(endpoint) {
			o.addRequest(endpoint, request)
		}
	}
	cl := harness.Clients(t, s.servers)[0]
	o.addExemplars(t, cl)
	o.addMetadata(t, cl)
	o.addScrapeRequests()
	o.addFailureLog(t)
	return o.facts
}

type series struct{ job, name, otherLabels string }

var labelPattern = regexp.MustCompile(`([^{,=]+)="([^"]*)"`)

// parseSeries splits a result of client.Key.
func parseSeries(key string) (s series) {
	var others []string
	for _, label := range labelPattern.FindAllStringSubmatch(key, -1) {
		switch label[1] {
		case "job":
			s.job = label[2]
		case "__name__":
			s.name = label[2]
		default:
			others = append(others, label[0])
		}
	}
	s.otherLabels = strings.Join(others, ",")
	return s
}

func (s series) String() string { return s.job + " " + s.name + "{" + s.otherLabels + "}" }

// addAt adds a value with its time, and reports whether that time is one that the test compares.
func (o *observer) addAt(source string, s series, text string, ms int64) (compared bool) {
	var at string
	switch s.job {
	case sharedJob: // See checkSharedTargets.
	case "rules":
		age := o.end.Sub(time.UnixMilli(ms))
		at, compared = fmt.Sprint(ms), age > 0 && age <= rulePeriod
	default:
		at, compared = o.targets.nameTime(s.job, ms)
	}
	if compared {
		line := fmt.Sprintf("%s %s %s@%s", source, s, text, at)
		for o.facts[line] {
			line += " again"
		}
		o.facts[line] = true
	}
	return compared
}

func (o *observer) addSample(source string, s series, sample client.Sample) (compared bool) {
	text := fmt.Sprint(math.Float64frombits(sample.Bits))
	switch {
	case sample.Bits == value.StaleNaN, strings.Contains(sample.Hist, "sum:nan"):
		text = "stale"
	case sample.Hist != "":
		text = "{" + sample.Hist + "}"
	case s.name == "scrape_duration_seconds":
		text = "measured"
	}
	return o.addAt(source, s, text, sample.T)
}

func (o *observer) addRequest(endpoint string, request *writeRequest) {
	for i, ts := range request.Timeseries {
		s := parseSeries(client.Key(ts.Labels))
		var samples []client.Sample
		for _, x := range ts.Samples {
			samples = append(samples, client.Sample{T: x.Timestamp, Bits: math.Float64bits(x.Value)})
		}
		for _, h := range ts.Histograms {
			samples = append(samples, client.Sample{T: h.Timestamp, Hist: client.Histogram(&h)})
		}
		for _, sample := range samples {
			compared := o.addSample(endpoint, s, sample)
			if compared && request.seriesMetadata != nil {
				o.facts.add("%s %s metadata %s", endpoint, s, describe(request.seriesMetadata[i]))
			}
		}
		for _, e := range ts.Exemplars {
			o.addAt(endpoint, s, fmt.Sprint("exemplar ", client.Key(e.Labels), " ", e.Value), e.Timestamp)
		}
	}
	// With the default send_interval, the other endpoints may not have got any metadata yet.
	if endpoint == "v1" {
		for _, m := range request.Metadata {
			o.facts.add("v1 metadata %s %s %q %q", m.MetricFamilyName, strings.ToLower(m.Type.String()), m.Unit, m.Help)
		}
	}
}

func describe(m metadata.Metadata) string { return fmt.Sprintf("%s %q %q", m.Type, m.Unit, m.Help) }

func (o *observer) addExemplars(t *testing.T, cl *client.Client) {
	var result []struct {
		SeriesLabels labels.Labels
		Exemplars    []struct {
			Labels    labels.Labels
			Value     string
			Timestamp model.Time
		}
	}
	require.NoError(t, cl.Data(t.Context(), "/api/v1/query_exemplars", url.Values{"query": {`{job!=""}`}}, &result))
	for _, r := range result {
		s := parseSeries(client.Key(prompb.FromLabels(r.SeriesLabels, nil)))
		for _, e := range r.Exemplars {
			o.addAt("stored", s, fmt.Sprint("exemplar ", e.Labels, " ", e.Value), int64(e.Timestamp))
		}
	}
}

func (o *observer) addMetadata(t *testing.T, cl *client.Client) {
	var families map[string][]metadata.Metadata
	require.NoError(t, cl.Data(t.Context(), "/api/v1/metadata", nil, &families))
	for name, entries := range families {
		for _, m := range entries {
			o.facts.add("stored metadata %s %s", name, describe(m))
		}
	}
}

func (o *observer) addScrapeRequests() {
	o.targets.mu.Lock()
	defer o.targets.mu.Unlock()
	for job, h := range o.targets.history {
		for _, line := range h.requests {
			o.facts.add("request %s %s", job, line)
		}
	}
}

func (o *observer) addFailureLog(t *testing.T) {
	log, err := os.ReadFile(o.failureLog)
	require.NoError(t, err)
	for line := range bytes.Lines(log) {
		var failure struct {
			Job     string `json:"scrape_pool"`
			Message string `json:"msg"`
		}
		require.NoError(t, json.Unmarshal(line, &failure))
		o.facts.add("logged %s %s", failure.Job, failure.Message)
	}
}
