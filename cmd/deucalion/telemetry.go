// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"regexp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	versioncollector "github.com/prometheus/client_golang/prometheus/collectors/version"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/version"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/tracing"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/internal/util/libmetrics"
)

const (
	// ownVersion is what a build without -ldflags says it is.
	ownVersion = "0.1.0-dev"
	// prometheusVersion is the Prometheus release whose API this one is. Grafana, Thanos and others look at the version
	// in buildinfo to see what they may ask for; with ours alone they would take this for a Prometheus of 2012.
	prometheusVersion = "3.16.0"
)

// buildInfo is what /api/v1/status/buildinfo shows. Our version is semver build metadata behind Prometheus's, which
// comparisons ignore.
func buildInfo() *v1.PrometheusVersion {
	return &v1.PrometheusVersion{
		Version:   prometheusVersion + "+deucalion." + version.Version,
		Revision:  version.GetRevision(),
		Branch:    version.Branch,
		BuildUser: version.BuildUser,
		BuildDate: version.BuildDate,
		GoVersion: version.GoVersion,
	}
}

// newRegistry holds all metrics of the process, with what Prometheus says about its own: runtime, process and version,
// and what its packages tell the global registry alone. The version is there twice: dashboards find servers by Prometheus's name.
func newRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		libmetrics.Global(),
		versioncollector.NewCollector("deucalion"),
		versioncollector.NewCollector("prometheus", versioncollector.WithExtraConstLabels(prometheus.Labels{"version": buildInfo().Version})),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(
			collectors.MetricsGC,
			collectors.MetricsScheduler,
			collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/sync/mutex/wait/total:seconds$`)},
		)),
	)
	return r
}

// prometheusName is a metric of Prometheus that alerts and dashboards use, and the metrics of ours that it is the sum of.
type prometheusName struct {
	name, help string
	typ        dto.MetricType
	of         []string
}

func prometheusNames() []prometheusName {
	const counter, gauge = dto.MetricType_COUNTER, dto.MetricType_GAUGE
	return []prometheusName{
		{"prometheus_remote_storage_samples_in_total", "Samples accepted, to compare with those sent.", counter, []string{"deucalion_fsm_samples_applied_total"}},
		{
			"prometheus_tsdb_compactions_failed_total", "Flushes of memtables and merges of blocks that failed.", counter,
			[]string{"deucalion_storage_flush_failures_total", "deucalion_storage_merge_failures_total"},
		},
		{"prometheus_tsdb_head_chunks", "Chunks in memtables.", gauge, []string{"deucalion_storage_chunks"}},
		{"prometheus_tsdb_head_samples_appended_total", "Samples accepted, of all types.", counter, []string{"deucalion_fsm_samples_applied_total"}},
		{"prometheus_tsdb_head_series", "Series in the replicated series table.", gauge, []string{"deucalion_fsm_series"}},
		{
			"prometheus_tsdb_reloads_failures_total", "Times that blocks on the disk could not be read.", counter,
			[]string{"deucalion_storage_scrub_failures_total", "deucalion_storage_settle_failures_total"},
		},
	}
}

// likePrometheus adds the prometheusNames to what it gathers.
type likePrometheus struct{ prometheus.Gatherer }

func (g likePrometheus) Gather() ([]*dto.MetricFamily, error) {
	families, err := g.Gatherer.Gather()
	values := map[string]float64{}
	for _, f := range families {
		if len(f.Metric) == 1 {
			values[f.GetName()] = f.Metric[0].GetCounter().GetValue() + f.Metric[0].GetGauge().GetValue()
		}
	}
	for _, n := range prometheusNames() {
		var sum float64
		for _, name := range n.of {
			sum += values[name]
		}
		m := &dto.Metric{}
		if n.typ == dto.MetricType_COUNTER {
			m.Counter = &dto.Counter{Value: &sum}
		} else {
			m.Gauge = &dto.Gauge{Value: &sum}
		}
		families = append(families, &dto.MetricFamily{Name: proto.String(n.name), Help: proto.String(n.help), Type: n.typ.Enum(), Metric: []*dto.Metric{m}})
	}
	slices.SortFunc(families, func(a, b *dto.MetricFamily) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return families, err
}

// startTracing runs Prometheus's tracing by the configuration's section of that name. Each change of it sets another tracer provider, and scrapes need
// theirs: so this comes before them.
func (n *node) startTracing() error {
	m := tracing.NewManager(n.logger.With("component", "tracing"))
	n.config.add("tracing", func(c *config.Config) error {
		defer n.scraper.Guard()
		return m.ApplyConfig(c)
	})
	go m.Run()                                     // until Stop
	n.onEnd(0, func(context.Context) { m.Stop() }) // the library has 5 s for it
	return nil
}
