// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import "github.com/prometheus/client_golang/prometheus"

// sender is the metric label that names a replica. It is not called "replica", because that is the
// usual name of the label that deduplication removes. The nodes' own metrics, and alerts on them,
// are written back through the replicas and would be mistaken for samples from the replica that
// they describe.
const sender = "sender"

var (
	replicaNewest = prometheus.NewDesc("deucalion_replica_newest_sample_timestamp_seconds",
		"Timestamp of the newest sample received from the replica, whether stored or deduplicated.", []string{sender}, nil)
	replicaSeries = prometheus.NewDesc("deucalion_replica_series",
		"Number of series for which the replica is the elected replica.", []string{sender}, nil)
)

// Collector exports metrics for the replicas that the function returns.
type Collector func() []ReplicaInfo

// Describe implements prometheus.Collector.
func (Collector) Describe(out chan<- *prometheus.Desc) {
	out <- replicaNewest
	out <- replicaSeries
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(out chan<- prometheus.Metric) {
	for _, r := range c() {
		out <- prometheus.MustNewConstMetric(replicaNewest, prometheus.GaugeValue, float64(r.Newest)/1000, r.Name)
		out <- prometheus.MustNewConstMetric(replicaSeries, prometheus.GaugeValue, float64(r.Held), r.Name)
	}
}
