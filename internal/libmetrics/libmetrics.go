// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package libmetrics exposes metrics that Prometheus's packages register with registries other than
// the main registry of this process.
package libmetrics

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// Collector exposes the metrics of a changing set of registries. Safe for concurrent use.
type Collector struct {
	// Filter filters metrics by name. If nil, all metrics are exposed.
	Filter func(name string) bool

	mu      sync.Mutex // protects the fields below
	sources []prometheus.Collector
	passing map[*prometheus.Desc]bool
}

// globalNames matches the metrics that Prometheus's packages always register with the default
// registry. It omits the *_in_total metrics of storage/remote, which count the samples of an
// appender that Deucalion does not use.
var globalNames = regexp.MustCompile(`^(net_conntrack|prometheus_(remote_read_client|remote_storage_string_interner|template|treecache))_`)

// Global returns a Collector for the metrics that Prometheus's packages register with the default
// registry.
func Global() *Collector {
	// Otherwise each scrape would run these two slow collectors only to discard their metrics.
	prometheus.Unregister(collectors.NewGoCollector())
	prometheus.Unregister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &Collector{Filter: globalNames.MatchString, sources: []prometheus.Collector{prometheus.DefaultRegisterer.(*prometheus.Registry)}}
}

// Add starts exposing the metrics of r.
func (c *Collector) Add(r prometheus.Collector) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sources = append(c.sources, r)
}

// Remove stops exposing the metrics of r.
func (c *Collector) Remove(r prometheus.Collector) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sources = slices.DeleteFunc(c.sources, func(other prometheus.Collector) bool { return other == r })
}

// Describe implements prometheus.Collector. It sends no descriptors, which makes the collector
// unchecked, because the set of registries changes.
func (*Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.sources {
		if c.Filter == nil {
			r.Collect(out)
			continue
		}
		for _, x := range receiveAll(r.Collect) {
			if c.passesLocked(x.Desc()) {
				out <- x
			}
		}
	}
}

// passesLocked caches the result of Filter, because nameOf formats the whole descriptor.
func (c *Collector) passesLocked(d *prometheus.Desc) bool {
	const maxCached = 1000
	passes, known := c.passing[d]
	if !known {
		if c.passing == nil || len(c.passing) == maxCached {
			c.passing = map[*prometheus.Desc]bool{}
		}
		passes = c.Filter(nameOf(d))
		c.passing[d] = passes
	}
	return passes
}

func nameOf(d *prometheus.Desc) string {
	_, rest, _ := strings.Cut(d.String(), `fqName: "`)
	name, _, _ := strings.Cut(rest, `"`)
	return name
}
