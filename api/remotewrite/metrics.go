// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/fsm"
)

type metrics struct {
	accepted        *prometheus.CounterVec
	rejected        *prometheus.CounterVec
	invalidLabels   prometheus.Counter
	withoutMetadata prometheus.Counter
	malformed       prometheus.Counter
	unavailable     prometheus.Counter
}

// counter registers and returns a counter without labels.
func counter(reg prometheus.Registerer, name, help string) prometheus.Counter {
	return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	m := &metrics{
		accepted: f.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_remote_write_samples_total",
			Help: "Samples and exemplars received by this node through remote write or OTLP and committed, " +
				"including exact retries.",
		}, []string{"type"}),
		rejected: f.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_remote_write_refused_samples_total",
			Help: "Samples and exemplars received by this node through remote write or OTLP and rejected, by reason.",
		}, []string{"reason"}),
		invalidLabels: counter(reg, "prometheus_api_remote_write_invalid_labels_samples_total",
			"The total number of received remote write samples and histogram samples which were rejected due to invalid labels."),
		withoutMetadata: counter(reg, "prometheus_api_remote_write_without_metadata_appended_samples_total",
			"The total number of received remote write samples (and histogram samples) which were ingested without corresponding metadata."),
		malformed: counter(reg, "deucalion_remote_write_malformed_requests_total",
			"Remote write and OTLP requests that were rejected entirely because they were too large or malformed."),
		unavailable: counter(reg, "deucalion_remote_write_unavailable_requests_total",
			"Remote write and OTLP requests that failed with 503 because they are not known to be committed."),
	}
	for _, t := range []string{"float", "histogram", "exemplar"} {
		m.accepted.WithLabelValues(t)
	}
	for _, r := range fsm.RejectionReasons {
		m.rejected.WithLabelValues(r.String())
	}
	for _, reason := range []string{reasonLabels, reasonHistogram, reasonExemplar, reasonUntranslatable, reasonLateDelta} {
		m.rejected.WithLabelValues(reason)
	}
	return m
}

func (m *metrics) observe(o fsm.Outcome, rejected *rejections) {
	m.accepted.WithLabelValues("float").Add(float64(o.Floats))
	m.accepted.WithLabelValues("histogram").Add(float64(o.Histograms))
	m.accepted.WithLabelValues("exemplar").Add(float64(o.Exemplars))
	m.invalidLabels.Add(float64(rejected.counts[reasonLabels]))
	for reason, n := range rejected.counts {
		m.rejected.WithLabelValues(reason).Add(float64(n))
	}
}
