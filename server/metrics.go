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

	"github.com/deucaliondb/deucalion/internal/util/libmetrics"
)

// newRegistry holds all metrics of the process, with what Prometheus says about its own: runtime, process and version,
// and what its packages tell the global registry alone. The version is there twice: dashboards find servers by Prometheus's name.
func registerProcessMetrics(r prometheus.Registerer) {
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

// aliasGatherer adds the prometheusNames to what it gathers.
type aliasGatherer struct{ prometheus.Gatherer }

func (g aliasGatherer) Gather() ([]*dto.MetricFamily, error) {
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
