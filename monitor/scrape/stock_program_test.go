// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// This file has the metrics of a target in TestScrapesMatchPrometheus, and writes them in each format.

// program holds the metrics of a target.
type program struct {
	families []*exposedFamily
	lastID   int
}

type exposedFamily struct {
	stem     string // The name without the suffix _total.
	kind     string // Determines the series.
	declared string // The type in a text format, or empty.
	help     string
	hasUnit  bool
	bounds   []string // Of the buckets or quantiles, as written in a text format.
	metrics  []*exposedMetric
}

type exposedMetric struct {
	labels    [][2]string
	count     uint64 // Determines all values.
	created   int64  // In milliseconds, or 0.
	exemplars int    // The first one has no timestamp.
	schema    int32
	isNative  bool
	isFloat   bool
	clock     sampleClock
	time      int64 // The own timestamp in milliseconds, or 0.
}

// sampleClock determines the timestamps of a metric.
type sampleClock int

const (
	noTimestamp sampleClock = iota
	recentTimestamp
	scrapeTimestamp
	frozenTimestamp
	erraticTimestamp
	sampleClocks
)

// valueAtScrapeTime tells markerModel that a sample has its own timestamp, which equals that of the scrape.
const valueAtScrapeTime = 4242.5

var (
	familyKinds  = []string{"gauge", "counter", "histogram", "summary"}
	helpTexts    = []string{"", "Help.", "Other help.", `With \\, \n and \" in it.`, "Größe."}
	bucketBounds = [][]string{{"0.5", "1"}, {"0.50", "1.0"}, {"1e-1", "0.5", "1"}, {"1"}}
	extraLabels  = [][2]string{
		{"job", "own"}, {"exported_job", "older"}, {"zone", "west"}, {"zone", ""}, {"path", `a\b`}, {"path", "\"ü\"\n}"}, {"code", "200"},
	}
)

func newProgram(d dice) *program {
	p := &program{}
	for range 4 + d.IntN(4) {
		p.families = append(p.families, p.newFamily(d))
	}
	return p
}

func (p *program) newFamily(d dice) *exposedFamily {
	p.lastID++
	f := &exposedFamily{
		stem: fmt.Sprintf("m%d_seconds", p.lastID), kind: oneOf(d, familyKinds...),
		help: oneOf(d, helpTexts...), hasUnit: d.chance(30), bounds: oneOf(d, bucketBounds...),
	}
	if d.chance(5) {
		f.stem = "utf8." + f.stem
	}
	if d.chance(90) {
		f.declared = f.kind
	}
	for range d.IntN(4) {
		f.metrics = append(f.metrics, p.newMetric(d))
	}
	return f
}

func (p *program) newMetric(d dice) *exposedMetric {
	p.lastID++
	m := &exposedMetric{count: d.Uint64N(100), schema: 3, isNative: d.chance(70), isFloat: d.chance(30)}
	if d.chance(90) {
		m.labels = append(m.labels, [2]string{"id", strconv.Itoa(p.lastID)})
	}
	for range d.IntN(3) {
		l := oneOf(d, extraLabels...)
		if !slices.ContainsFunc(m.labels, func(other [2]string) bool { return other[0] == l[0] }) {
			m.labels = append(m.labels, l)
		}
	}
	if d.chance(30) {
		m.created = time.Now().Add(-time.Minute).UnixMilli()
	}
	if d.chance(15) {
		m.exemplars = 1 + d.IntN(2)
	}
	if d.chance(10) {
		m.clock = sampleClock(d.IntN(int(sampleClocks)))
	}
	return m
}

// advance sets the values and timestamps of the next response.
func (p *program) advance(d dice, synthesizes bool) {
	erratic := []time.Duration{-48 * time.Hour, -time.Second, time.Hour}
	// With st-synthesis, the state machine skips more stale markers: the repeated ones after a withheld
	// sample, and the one after a sample from the future. These timestamps would make that visible.
	if !synthesizes {
		erratic = append(erratic, -25*time.Second, 3*time.Second)
	}
	now := time.Now()
	for _, f := range p.families {
		for _, m := range f.metrics {
			m.count += d.Uint64N(3)
			switch m.clock {
			case recentTimestamp:
				m.time = now.UnixMilli() - 1500
			case frozenTimestamp:
				m.time = cmp.Or(m.time, now.UnixMilli()-1500)
			case erraticTimestamp:
				m.time = now.Add(oneOf(d, erratic...)).UnixMilli()
			default:
				m.time = 0
			}
			if m.clock == scrapeTimestamp && (f.kind == "gauge" || f.kind == "counter") {
				m.time = now.UnixMilli()
			}
		}
	}
}

func (m *exposedMetric) value() float64 {
	switch {
	case m.clock == scrapeTimestamp && m.time != 0:
		return valueAtScrapeTime
	case m.isFloat:
		return float64(m.count) / 8
	}
	return float64(m.count)
}

func (f *exposedFamily) name() string {
	if f.kind == "counter" {
		return f.stem + "_total"
	}
	return f.stem
}

// lines returns the response in a text format, without # EOF.
func (p *program) lines(format string) []string {
	var lines []string
	for _, f := range p.families {
		name, declared := f.name(), f.declared
		if format == formatOM1 {
			name = f.stem
		}
		if strings.Contains(name, ".") {
			name = strconv.Quote(name)
		}
		if format == formatText && declared == "unknown" {
			declared = "untyped"
		}
		if f.help != "" {
			lines = append(lines, "# HELP "+name+" "+f.help)
		}
		if declared != "" {
			lines = append(lines, "# TYPE "+name+" "+declared)
		}
		if f.hasUnit {
			lines = append(lines, "# UNIT "+name+" seconds")
		}
		for _, m := range f.metrics {
			lines = append(lines, f.sampleLines(m, format)...)
		}
	}
	return append(lines, "last 1")
}

func (f *exposedFamily) sampleLines(m *exposedMetric, format string) (lines []string) {
	add := func(suffix string, value any, hasExemplars bool, extra ...[2]string) {
		lines = append(lines, fmt.Sprint(seriesText(f.name()+suffix, slices.Concat(m.labels, extra)), " ", value, m.lineEnd(format, hasExemplars)))
	}
	switch {
	case f.kind == "gauge" || f.kind == "counter":
		add("", m.value(), true)
	case format == formatOM2 && f.declared == f.kind:
		add("", f.compositeValue(m), f.kind == "histogram")
	default:
		for i, bound := range f.bounds {
			if f.kind == "summary" {
				add("", m.value(), false, [2]string{"quantile", bound})
			} else {
				add("_bucket", m.count*uint64(i), i == 0, [2]string{"le", bound})
			}
		}
		if f.kind == "histogram" {
			add("_bucket", 4*m.count, false, [2]string{"le", "+Inf"})
		}
		add("_sum", m.value(), false)
		add("_count", 4*m.count, false)
	}
	if format == formatOM1 && f.kind != "gauge" && m.created != 0 {
		lines = append(lines, seriesText(f.stem+"_created", m.labels)+" "+secondsText(m.created))
	}
	return lines
}

func seriesText(name string, labels [][2]string) string {
	var parts []string
	if strings.Contains(name, ".") {
		parts, name = []string{strconv.Quote(name)}, ""
	}
	for _, l := range labels {
		parts = append(parts, l[0]+"="+strconv.Quote(l[1]))
	}
	if len(parts) == 0 {
		return name
	}
	return name + "{" + strings.Join(parts, ",") + "}"
}

// secondsText returns a timestamp that the parsers do not round down to the previous millisecond.
func secondsText(millis int64) string { return fmt.Sprintf("%d.%03d1", millis/1000, millis%1000) }

// lineEnd returns the text that follows a value.
func (m *exposedMetric) lineEnd(format string, hasExemplars bool) (end string) {
	switch {
	case format == formatText && m.time != 0:
		return fmt.Sprint(" ", m.time)
	case format == formatText:
		return ""
	case m.time != 0:
		end = " " + secondsText(m.time)
	}
	if format == formatOM2 && m.created != 0 {
		end += " st@" + secondsText(m.created)
	}
	now := time.Now().UnixMilli()
	switch {
	case !hasExemplars || m.exemplars == 0:
		return end
	case format == formatOM2:
		return end + fmt.Sprintf(` # {trace="b"} 2 %s # {trace="a"} 1 %s`, secondsText(now-1), secondsText(now-2))
	case m.exemplars == 1:
		return end + ` # {trace="a"} 1`
	}
	return end + ` # {trace="b"} 2 ` + secondsText(now-1)
}

// compositeValue returns a histogram or a summary in OpenMetrics 2.
func (f *exposedFamily) compositeValue(m *exposedMetric) string {
	var parts []string
	for i, bound := range f.bounds {
		parts = append(parts, fmt.Sprint(bound, ":", m.count*uint64(i)))
	}
	head, list := fmt.Sprintf("{count:%d,sum:%v,", 4*m.count, m.value()), strings.Join(parts, ",")
	if f.kind == "summary" {
		return head + "quantile:[" + list + "]}"
	}
	if m.isNative {
		head += fmt.Sprintf("schema:%d,zero_threshold:0.001,zero_count:%d,positive_spans:[0:3],positive_buckets:[%[2]d,%[2]d,%[2]d],",
			m.schema, m.count)
	}
	return fmt.Sprintf("%sbucket:[%s,+Inf:%d]}", head, list, 4*m.count)
}

func (p *program) protobuf() string {
	var out bytes.Buffer
	for _, f := range p.families {
		kind := dto.MetricType(dto.MetricType_value[strings.ToUpper(f.kind)])
		family := &dto.MetricFamily{Name: new(f.name()), Help: &f.help, Type: &kind}
		if f.hasUnit {
			family.Unit = new("seconds")
		}
		for _, m := range f.metrics {
			family.Metric = append(family.Metric, f.protobufMetric(m))
		}
		_, _ = protodelim.MarshalTo(&out, family) // A buffer cannot fail.
	}
	return out.String()
}

func (f *exposedFamily) protobufMetric(m *exposedMetric) *dto.Metric {
	out := &dto.Metric{}
	for _, l := range m.labels {
		out.Label = append(out.Label, &dto.LabelPair{Name: &l[0], Value: &l[1]})
	}
	if m.time != 0 {
		out.TimestampMs = &m.time
	}
	var created *timestamppb.Timestamp
	if m.created != 0 {
		created = timestamppb.New(time.UnixMilli(m.created))
	}
	var exemplars []*dto.Exemplar
	var last *dto.Exemplar
	for i := range 2*m.exemplars - 1 {
		last = &dto.Exemplar{Label: []*dto.LabelPair{{Name: new("trace"), Value: new("a")}}, Value: new(float64(i))}
		if i > 0 {
			last.Timestamp = timestamppb.New(time.Now().Add(-time.Duration(i) * time.Second))
		}
		exemplars = append(exemplars, last)
	}

	switch f.kind {
	case "gauge":
		out.Gauge = &dto.Gauge{Value: new(m.value())}
	case "counter":
		out.Counter = &dto.Counter{Value: new(m.value()), CreatedTimestamp: created, Exemplar: last}
	case "summary":
		quantiles := []*dto.Quantile{{Quantile: new(0.5), Value: new(m.value())}}
		out.Summary = &dto.Summary{SampleCount: new(4 * m.count), SampleSum: new(m.value()), Quantile: quantiles, CreatedTimestamp: created}
	default:
		out.Histogram = m.protobufHistogram()
		out.Histogram.CreatedTimestamp = created
		out.Histogram.Exemplars = exemplars
		out.Histogram.Bucket[0].Exemplar = last
	}
	return out
}

func (m *exposedMetric) protobufHistogram() *dto.Histogram {
	h := &dto.Histogram{
		SampleCount: new(4 * m.count), SampleSum: new(m.value()),
		Bucket: []*dto.Bucket{{UpperBound: new(0.5), CumulativeCount: &m.count}, {UpperBound: new(1.0), CumulativeCount: new(2 * m.count)}},
	}
	if !m.isNative {
		return h
	}
	h.Schema, h.ZeroThreshold = &m.schema, new(0.001)
	h.PositiveSpan = []*dto.BucketSpan{{Offset: new(int32(1)), Length: new(uint32(3))}}
	h.NegativeSpan = []*dto.BucketSpan{{Offset: new(int32(1)), Length: new(uint32(1))}}
	count := float64(m.count)
	if m.isFloat && m.count > 0 {
		h.SampleCountFloat, h.PositiveCount, h.NegativeCount = new(4*count), []float64{count, count, count}, []float64{count}
	} else {
		h.PositiveDelta, h.NegativeDelta = []int64{int64(m.count), 0, 0}, []int64{int64(m.count)}
	}
	return h
}
