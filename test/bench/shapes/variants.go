// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"google.golang.org/protobuf/proto"
)

// variant is a way to serve the recorded responses.
type variant int

const (
	unchanged variant = iota
	changingLines
	changingOrder
	timestamps
	openMetrics
	exemplars
	nativeHistograms
)

const (
	// The numbers of samples in a recorded response. A native histogram is only one sample.
	nodeSeries             = 505
	prometheusSeries       = 604
	nativePrometheusSeries = 483

	// transientSeries is the number of series that changingLines adds for one scrape.
	transientSeries = 5
	// busyHistograms is the number of histograms that nativeHistograms adds.
	busyHistograms = 20
)

// series returns the number of samples in each response of a target.
func (v variant) series(target int) int {
	n := nodeSeries
	switch {
	case isPrometheus(target) && v == nativeHistograms:
		n = nativePrometheusSeries
	case isPrometheus(target):
		n = prometheusSeries
	}
	switch v {
	case changingLines:
		return n + transientSeries
	case nativeHistograms:
		return n + busyHistograms
	default:
		return n
	}
}

func (v variant) format() expfmt.Format {
	switch v {
	case openMetrics, exemplars:
		return expfmt.NewFormat(expfmt.TypeOpenMetrics)
	case nativeHistograms:
		return expfmt.NewFormat(expfmt.TypeProtoDelim)
	default:
		return expfmt.NewFormat(expfmt.TypeTextPlain)
	}
}

// apply modifies the successive responses of an exporter.
func (v variant) apply(responses []response) error {
	rng := rand.New(rand.NewPCG(1, 1))
	if v == nativeHistograms {
		return addHistograms(responses, rng)
	}
	for _, r := range responses {
		switch v {
		case changingLines:
			r.addTransientSeries(rng)
		case changingOrder:
			r.shuffle(rng)
		case exemplars:
			r.addExemplars()
		default:
		}
	}
	return nil
}

// addTransientSeries adds series to random families, as short-lived devices or handlers do.
func (r response) addTransientSeries(rng *rand.Rand) {
	labeled := slices.DeleteFunc(slices.Clone(r), func(f *dto.MetricFamily) bool {
		return len(f.Metric[0].Label) == 0 || f.Metric[0].Summary != nil || f.Metric[0].Histogram != nil
	})
	for range transientSeries {
		family := labeled[rng.IntN(len(labeled))]
		metric := proto.CloneOf(family.Metric[0])
		metric.Label[0].Value = new(fmt.Sprintf("tmp%07x", rng.Uint32()>>4))
		family.Metric = append(family.Metric, metric)
	}
}

// shuffle reorders the families and their series, like an exporter that iterates over hash maps.
func (r response) shuffle(rng *rand.Rand) {
	rng.Shuffle(len(r), func(i, j int) { r[i], r[j] = r[j], r[i] })
	for _, f := range r {
		rng.Shuffle(len(f.Metric), func(i, j int) { f.Metric[i], f.Metric[j] = f.Metric[j], f.Metric[i] })
	}
}

// addExemplars adds an exemplar to each counter and bucket that has counted something. Its trace
// ID changes whenever the count does. It has no timestamp, because the responses are repeated.
func (r response) addExemplars() {
	exemplar := func(count, value float64) *dto.Exemplar {
		if count == 0 {
			return nil
		}
		ids := rand.NewPCG(math.Float64bits(count), 1)
		trace := &dto.LabelPair{Name: new("trace_id"), Value: new(fmt.Sprintf("%016x%016x", ids.Uint64(), ids.Uint64()))}
		return &dto.Exemplar{Label: []*dto.LabelPair{trace}, Value: &value}
	}
	for _, family := range r {
		for _, metric := range family.Metric {
			if metric.Counter != nil {
				metric.Counter.Exemplar = exemplar(metric.Counter.GetValue(), 1)
			}
			var below uint64
			for _, bucket := range metric.GetHistogram().GetBucket() {
				bucket.Exemplar = exemplar(float64(bucket.GetCumulativeCount()-below), bucket.GetUpperBound())
				below = bucket.GetCumulativeCount()
			}
		}
	}
}

// addHistograms adds the latencies of a busy service, because a node exporter has no native
// histograms, and most of those of an idle Prometheus are empty.
func addHistograms(responses []response, rng *rand.Rand) error {
	latency := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "http_request_duration_seconds", Help: "Histogram of latencies for HTTP requests.", NativeHistogramBucketFactor: 1.1,
	}, []string{"handler"})
	registry := prometheus.NewRegistry()
	registry.MustRegister(latency)
	for i := range responses {
		for request := range 100 * busyHistograms {
			seconds := 0.02 * math.Exp(rng.NormFloat64())
			latency.WithLabelValues(fmt.Sprint("/api/v1/resource", request%busyHistograms)).Observe(seconds)
		}
		families, err := registry.Gather()
		if err != nil {
			return err
		}
		responses[i] = append(responses[i], families...)
	}
	return nil
}
