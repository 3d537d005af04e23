// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package libmetrics exports metrics that Prometheus's packages register elsewhere than with this process's registry.
package libmetrics

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// Collector exports the metrics of other registries, which may come and go. Goroutine-safe.
type Collector struct {
	// Wanted picks metrics by their names; nil takes all.
	Wanted func(name string) bool

	mu   sync.Mutex // protects from
	from []prometheus.Collector
}

// globalNames begin the names of what Prometheus's packages register with the global registry, whatever they are told.
// Those of storage/remote are not all among them: its *_in_total count an appender that is not used here.
var globalNames = regexp.MustCompile(`^(net_conntrack|prometheus_(remote_read_client|remote_storage_string_interner|template|treecache))_`)

// Global exports what Prometheus's packages register with the global registry.
func Global() *Collector {
	return &Collector{Wanted: globalNames.MatchString, from: []prometheus.Collector{prometheus.DefaultRegisterer.(*prometheus.Registry)}}
}

// Add begins to export the metrics of r.
func (c *Collector) Add(r prometheus.Collector) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.from = append(c.from, r)
}

// Remove ends what Add has begun.
func (c *Collector) Remove(r prometheus.Collector) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.from = slices.DeleteFunc(c.from, func(other prometheus.Collector) bool { return other == r })
}

// Describe implements prometheus.Collector. Nothing is promised: the registries come and go.
func (*Collector) Describe(chan<- *prometheus.Desc) {}

func (c *Collector) Collect(out chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.from {
		if c.Wanted == nil {
			r.Collect(out)
			continue
		}
		in := make(chan prometheus.Metric)
		go func() {
			r.Collect(in)
			close(in)
		}()
		for x := range in {
			if c.Wanted(nameOf(x.Desc())) {
				out <- x
			}
		}
	}
}

func nameOf(d *prometheus.Desc) string {
	_, rest, _ := strings.Cut(d.String(), `fqName: "`)
	name, _, _ := strings.Cut(rest, `"`)
	return name
}
