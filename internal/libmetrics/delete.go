// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package libmetrics

import (
	"errors"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// vector is implemented by CounterVec and the other metric vectors.
type vector interface {
	prometheus.Collector
	Delete(prometheus.Labels) bool
}

var (
	_ vector = (*prometheus.CounterVec)(nil)
	_ vector = (*prometheus.GaugeVec)(nil)
	_ vector = (*prometheus.HistogramVec)(nil)
	_ vector = (*prometheus.SummaryVec)(nil)
)

// Delete deletes the obsolete series of the metric vectors in r whose names start with prefix. It is
// for libraries that neither delete the series of a removed component nor export their vectors.
func Delete(r *prometheus.Registry, prefix string, obsolete func(prometheus.Labels) bool) {
	for _, desc := range receiveAll(r.Describe) {
		if !strings.HasPrefix(nameOf(desc), prefix) {
			continue
		}
		if v, ok := registered(r, desc).(vector); ok {
			deleteFrom(v, obsolete)
		}
	}
}

// DeleteGlobal is like Delete for the default registry.
func DeleteGlobal(prefix string, obsolete func(prometheus.Labels) bool) {
	Delete(prometheus.DefaultRegisterer.(*prometheus.Registry), prefix, obsolete)
}

// DeleteDialers deletes the connection metrics of the HTTP clients whose names are obsolete.
func DeleteDialers(obsolete func(name string) bool) {
	DeleteGlobal("net_conntrack_dialer_", func(ls prometheus.Labels) bool { return obsolete(ls["dialer_name"]) })
}

func deleteFrom(v vector, obsolete func(prometheus.Labels) bool) {
	for _, metric := range receiveAll(v.Collect) {
		var m dto.Metric
		_ = metric.Write(&m) // The metrics of a vector return no error.
		ls := prometheus.Labels{}
		for _, l := range m.GetLabel() {
			ls[l.GetName()] = l.GetValue()
		}
		if obsolete(ls) {
			v.Delete(ls)
		}
	}
}

// registered returns the collector in r that has only the metric desc, or nil. A registry reveals a
// collector only in the error for a duplicate. desc must not be unregistered concurrently.
func registered(r *prometheus.Registry, desc *prometheus.Desc) prometheus.Collector {
	duplicate, _ := errors.AsType[prometheus.AlreadyRegisteredError](r.Register(emptyCollector{desc}))
	return duplicate.ExistingCollector
}

// emptyCollector describes a metric that has no series.
type emptyCollector struct{ desc *prometheus.Desc }

func (c emptyCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

func (emptyCollector) Collect(chan<- prometheus.Metric) {}

// receiveAll returns the values that send passes to its channel.
func receiveAll[T any](send func(chan<- T)) (all []T) {
	values := make(chan T)
	go func() {
		defer close(values)
		send(values)
	}()
	for v := range values {
		all = append(all, v)
	}
	return all
}
