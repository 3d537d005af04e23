// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const otlpPath = "/api/v1/otlp/v1/metrics"

// at returns the time of round k.
func (w *writeRun) at(k int) time.Time { return w.start.Add(time.Duration(k) * writeInterval) }

func (w *writeRun) kinds() []writeKind {
	floats := func(metric string, shift time.Duration, value func(i, k int) int) func(first, k int) (request, error) {
		return w.remoteWrite(metric, func(s *prompb.TimeSeries, i, k int) { addFloat(s, w.at(k).Add(shift).UnixMilli(), value(i, k)) })
	}
	bySeries, byRound := func(i, k int) int { return i * k }, func(_, k int) int { return k }
	const between = 5 * time.Second // A late sample lies between two stored ones.
	return []writeKind{
		{name: "floats", request: floats("a_total", 0, bySeries)},
		{name: "the same floats again", request: floats("a_total", 0, bySeries), after: "floats"},
		{name: "late floats", request: floats("a_total", between, bySeries), after: "floats"},
		{name: "floats with exemplars", request: w.remoteWrite("b_total", w.addExemplar)},
		{name: "native histograms", request: w.remoteWrite("c", w.addHistogram)},
		{name: "a tenth of the series are new", request: w.remoteWrite("d", w.addWithChurn)},
		{name: "OTLP sums", request: w.otlp("e", gzipOTLP, otlpSum)},
		{name: "OTLP histograms", request: w.otlp("f", gzipOTLP, otlpHistogram)},
		{name: "OTLP exponential histograms", request: w.otlp("g", gzipOTLP, otlpExponential)},
		{name: "OTLP as JSON", request: w.otlp("queue.size", jsonOTLP, otlpGauge)},
		{name: "late floats, 3 h old", meetsBlocks: true, request: floats("old_total", between-155*time.Minute, byRound)},
		{name: "text import", request: w.text("h"), isText: true},
		{name: "deucalion import", request: w.text("i"), isText: true, isFile: true},
	}
}

func shopLabels(metric string, i int) []prompb.Label {
	pod := strconv.Itoa(i / 100)
	return client.Labels("__name__", metric, "cluster", "eu-1", "instance", "10.0."+pod+".7:8080", "job", "shop",
		"namespace", "prod", "path", "/api/item/"+strconv.Itoa(i%100), "pod", "shop-5d8f7-"+pod)
}

func (w *writeRun) remoteWrite(metric string, add func(s *prompb.TimeSeries, i, k int)) func(first, k int) (request, error) {
	return func(first, k int) (request, error) {
		series := make([]prompb.TimeSeries, pointsPerRequest)
		for n := range series {
			series[n].Labels = shopLabels(metric, first+n)
			add(&series[n], first+n, k)
		}
		body, err := client.Encode(series)
		return request{"/api/v1/write", body, protobufType, "snappy"}, err
	}
}

func (w *writeRun) addExemplar(s *prompb.TimeSeries, i, k int) {
	t := w.at(k).UnixMilli()
	addFloat(s, t, k)
	s.Exemplars = []prompb.Exemplar{{Labels: client.Labels("trace_id", fmt.Sprintf("%032x", i*7919+k)), Value: 1, Timestamp: t}}
}

const writtenBuckets = 20

func (w *writeRun) addHistogram(s *prompb.TimeSeries, _, k int) {
	h := histogram.Histogram{
		Schema: 3, Count: uint64(writtenBuckets * (k + 1)), Sum: float64(k),
		PositiveSpans: []histogram.Span{{Length: writtenBuckets}}, PositiveBuckets: make([]int64, writtenBuckets),
	}
	h.PositiveBuckets[0] = int64(k + 1) // The others are differences to it.
	s.Histograms = []prompb.Histogram{prompb.FromIntHistogram(w.at(k).UnixMilli(), &h)}
}

func (w *writeRun) addWithChurn(s *prompb.TimeSeries, i, k int) {
	if i < w.Series/10 {
		s.Labels[0].Value += strconv.Itoa(k)
	}
	addFloat(s, w.at(k).UnixMilli(), 1)
}

// text has counters and gauges with three decimal places.
func (w *writeRun) text(metric string) func(first, k int) (request, error) {
	return func(first, k int) (request, error) {
		var body []byte
		for i := first; i < first+pointsPerRequest; i++ {
			value := float64(i * k)
			if i%2 == 1 {
				value = float64((i+k*k)*7919%100_003) / 1000
			}
			body = fmt.Appendf(body, "%s_%d{job=\"input\",instance=\"host-%d:9100\"} %g %d\n", metric, i%50, i/50, value, w.at(k).UnixMilli())
		}
		return request{path: "/api/v1/import/prometheus", body: body, contentType: "text/plain"}, nil
	}
}

// otlpPoint is a data point of any type.
type otlpPoint interface {
	Attributes() pcommon.Map
	SetStartTimestamp(pcommon.Timestamp)
	SetTimestamp(pcommon.Timestamp)
}

// otlpType sets the type of a metric, and returns a function that adds a data point of round k.
type otlpType func(m pmetric.Metric, k int) func() otlpPoint

// otlp has a resource for every 100 series. A gauge has fewer attributes, and no start time.
func (w *writeRun) otlp(metric string, encode func(pmetric.Metrics) (request, error), setType otlpType) func(first, k int) (request, error) {
	const perResource = 100
	return func(first, k int) (request, error) {
		all := pmetric.NewMetrics()
		for pod := first; pod < first+pointsPerRequest; pod += perResource {
			resource := all.ResourceMetrics().AppendEmpty()
			m := resource.ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
			m.SetName(metric)
			add := setType(m, k)
			isGauge, attributes := m.Type() == pmetric.MetricTypeGauge, resource.Resource().Attributes()
			attributes.PutStr("service.name", "shop")
			attributes.PutStr("service.instance.id", fmt.Sprint("pod-", pod))
			if !isGauge {
				attributes.PutStr("host.name", "h")
			}
			for i := range perResource {
				point := add()
				point.SetTimestamp(pcommon.NewTimestampFromTime(w.at(k)))
				point.Attributes().PutStr("http.route", "/item/"+strconv.Itoa(i))
				if !isGauge {
					point.Attributes().PutStr("http.request.method", "GET")
					point.SetStartTimestamp(pcommon.NewTimestampFromTime(w.at(-100)))
				}
			}
		}
		return encode(all)
	}
}

func gzipOTLP(m pmetric.Metrics) (request, error) {
	raw, err := (&pmetric.ProtoMarshaler{}).MarshalMetrics(m)
	var body bytes.Buffer
	packer, _ := gzip.NewWriterLevel(&body, gzip.BestSpeed) // None of these three calls can fail.
	_, _ = packer.Write(raw)
	_ = packer.Close()
	return request{otlpPath, body.Bytes(), protobufType, "gzip"}, err
}

func jsonOTLP(m pmetric.Metrics) (request, error) {
	body, err := (&pmetric.JSONMarshaler{}).MarshalMetrics(m)
	return request{path: otlpPath, body: body, contentType: "application/json"}, err
}

func otlpGauge(m pmetric.Metric, k int) func() otlpPoint {
	return numberPoints(m.SetEmptyGauge().DataPoints(), k)
}

func otlpSum(m pmetric.Metric, k int) func() otlpPoint {
	m.SetEmptySum().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	m.Sum().SetIsMonotonic(true)
	return numberPoints(m.Sum().DataPoints(), k)
}

func numberPoints(points pmetric.NumberDataPointSlice, k int) func() otlpPoint {
	return func() otlpPoint {
		p := points.AppendEmpty()
		p.SetDoubleValue(float64(k))
		return p
	}
}

func otlpHistogram(m pmetric.Metric, k int) func() otlpPoint {
	bounds := []float64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	counts := slices.Repeat([]uint64{uint64(k)}, len(bounds)+1)
	m.SetEmptyHistogram().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	return func() otlpPoint {
		p := m.Histogram().DataPoints().AppendEmpty()
		p.SetCount(uint64(len(counts) * k))
		p.SetSum(float64(k))
		p.ExplicitBounds().FromRaw(bounds)
		p.BucketCounts().FromRaw(counts)
		return p
	}
}

func otlpExponential(m pmetric.Metric, k int) func() otlpPoint {
	counts := slices.Repeat([]uint64{uint64(k + 1)}, writtenBuckets)
	m.SetEmptyExponentialHistogram().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	return func() otlpPoint {
		p := m.ExponentialHistogram().DataPoints().AppendEmpty()
		p.SetCount(uint64(writtenBuckets * (k + 1)))
		p.SetSum(float64(k))
		p.SetScale(3)
		p.Positive().BucketCounts().FromRaw(counts)
		return p
	}
}
