// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	versioncollector "github.com/prometheus/client_golang/prometheus/collectors/version"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/internal/libmetrics"
)

// newProcessRegistry returns a registry with the metrics of the process and of the Go runtime that
// Prometheus also exports.
func newProcessRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(
			collectors.MetricsGC,
			collectors.MetricsScheduler,
			collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/sync/mutex/wait/total:seconds$`)},
		)),
	)
	return r
}

// registerProgramMetrics registers the build information, and the metrics that Prometheus's
// libraries only register globally. The build information is exported under both names, because
// dashboards find servers by prometheus_build_info.
func registerProgramMetrics(r prometheus.Registerer) {
	r.MustRegister(
		libmetrics.Global(),
		versioncollector.NewCollector("deucalion", versioncollector.WithExtraConstLabels(prometheus.Labels{"version": ownVersion()})),
		versioncollector.NewCollector("prometheus", versioncollector.WithExtraConstLabels(prometheus.Labels{"version": buildInfo().Version})),
	)
}

// metricAlias is a Prometheus metric that existing alerts and dashboards use. Its value is the sum
// of the Deucalion metrics in sources.
type metricAlias struct {
	name, help string
	typ        dto.MetricType
	sources    []string
}

func metricAliases() []metricAlias {
	const counter, gauge = dto.MetricType_COUNTER, dto.MetricType_GAUGE
	return []metricAlias{
		{"prometheus_remote_storage_samples_in_total", "Total number of samples accepted, for comparison with the samples sent by remote write.", counter, []string{"deucalion_fsm_samples_applied_total"}},
		{
			"prometheus_tsdb_compactions_failed_total", "Total number of memtable flushes and block compactions that failed.", counter,
			[]string{"deucalion_storage_flush_failures_total", "deucalion_storage_merge_failures_total"},
		},
		{"prometheus_tsdb_head_chunks", "Number of chunks in memtables.", gauge, []string{"deucalion_storage_chunks"}},
		{"prometheus_tsdb_head_samples_appended_total", "Total number of samples accepted, of all types.", counter, []string{"deucalion_fsm_samples_applied_total"}},
		{"prometheus_tsdb_head_series", "Number of series in the replicated series table.", gauge, []string{"deucalion_fsm_series"}},
		{
			"prometheus_tsdb_reloads_failures_total", "Total number of times that a block on disk could not be read.", counter,
			[]string{"deucalion_storage_scrub_failures_total", "deucalion_storage_settle_failures_total"},
		},
	}
}

// aliasGatherer adds the metricAliases to the metrics of the Gatherer that it wraps.
type aliasGatherer struct{ prometheus.Gatherer }

func (g aliasGatherer) Gather() ([]*dto.MetricFamily, error) {
	families, err := g.Gatherer.Gather()
	find := func(name string) (int, bool) {
		return slices.BinarySearchFunc(families, name, func(f *dto.MetricFamily, name string) int { return cmp.Compare(f.GetName(), name) })
	}
	for _, n := range metricAliases() {
		var sum float64
		for _, name := range n.sources {
			i, found := find(name)
			if found && len(families[i].Metric) == 1 {
				sum += families[i].Metric[0].GetCounter().GetValue() + families[i].Metric[0].GetGauge().GetValue()
			}
		}
		m := &dto.Metric{}
		if n.typ == dto.MetricType_COUNTER {
			m.Counter = &dto.Counter{Value: &sum}
		} else {
			m.Gauge = &dto.Gauge{Value: &sum}
		}
		at, _ := find(n.name)
		families = slices.Insert(families, at, &dto.MetricFamily{Name: proto.String(n.name), Help: proto.String(n.help), Type: n.typ.Enum(), Metric: []*dto.Metric{m}})
	}
	return families, err
}
