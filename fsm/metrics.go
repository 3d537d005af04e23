// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/storage"
)

type metrics struct {
	entries, rejected, imported, predecided *prometheus.CounterVec
	metadataDropped                         *prometheus.CounterVec
	samples, unknownIDs, seriesDropped      prometheus.Counter
	deduplicated, replicaChanges            prometheus.Counter
	snapshotHold, snapshotPersist           prometheus.Histogram

	snapshotFailures, taskFailures, digestFailures prometheus.Counter
	digestSamples, corruptSegments                 prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	p := promauto.With(reg)
	opts := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Name: "deucalion_fsm_" + name, Help: help}
	}
	m := &metrics{
		entries:  p.NewCounterVec(opts("entries_applied_total", "Log entries applied since the process started."), []string{"kind"}),
		rejected: p.NewCounterVec(opts("samples_refused_total", "Samples in applied entries that were rejected."), []string{"reason"}),
		samples: p.NewCounter(opts("samples_applied_total",
			"Samples in applied entries that were accepted, including retries.")),
		unknownIDs: p.NewCounter(opts("unknown_id_entries_total",
			"Entries that were rejected because they referred to the ID of a dropped series.")),
		imported: p.NewCounterVec(opts("samples_imported_total", "Samples in imported blocks, by result."), []string{"result"}),
		seriesDropped: p.NewCounter(opts("series_dropped_total",
			"Series dropped from the series table because they were idle or deleted.")),
		predecided: p.NewCounterVec(opts("samples_predecided_total",
			"Samples that this node dropped before replication, because they were retries or invalid."), []string{"reason"}),
		snapshotHold: p.NewHistogram(prometheus.HistogramOpts{
			Name:    "deucalion_fsm_snapshot_seconds",
			Help:    "Time for which taking a snapshot blocked the apply goroutine.",
			Buckets: []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5},
		}),
		snapshotPersist: p.NewHistogram(prometheus.HistogramOpts{
			Name:    "deucalion_fsm_snapshot_persist_seconds",
			Help:    "Time taken to write a snapshot to disk in the background.",
			Buckets: prometheus.ExponentialBuckets(0.01, 3, 10),
		}),
		snapshotFailures: p.NewCounter(opts("snapshot_failures_total", "Snapshots that could not be written.")),
		corruptSegments: p.NewCounter(opts("corrupt_label_segments_total",
			"Label segments of Raft snapshots that were found corrupt, and written again from memory.")),
		taskFailures: p.NewCounter(opts("task_failures_total",
			"Tombstone cleanups and user snapshots that failed on this node.")),
		digestFailures: p.NewCounter(opts("digest_failures_total",
			"Digests that this node failed to compute, which may mean that it cannot read its own data.")),
		digestSamples: p.NewCounter(opts("digest_samples_total",
			"Samples that this node has hashed for consistency checks.")),
	}
	m.deduplicated = p.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_replica_twin_samples_total",
		Help: "Samples from HA replicas that were dropped as duplicates of the other replica's samples.",
	})
	m.replicaChanges = p.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_replica_changes_total",
		Help: "Number of times that a series switched from one elected HA replica to another.",
	})
	m.metadataDropped = p.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_metadata_dropped_total",
		Help: "Metric metadata that this node dropped before replication to stay within its share of memory, by reason.",
	}, []string{"reason"})
	for _, r := range []string{droppedNoSeries, droppedMemory} {
		m.metadataDropped.WithLabelValues(r)
	}
	for _, r := range []Reason{TooOld, OutOfOrder, Duplicate, Invalid} {
		m.rejected.WithLabelValues(r.String())
	}
	for _, r := range []string{"added", "duplicate"} {
		m.imported.WithLabelValues(r)
	}
	for _, r := range []string{TooOld.String(), Duplicate.String(), TooManySeries.String(), "retry"} {
		m.predecided.WithLabelValues(r)
	}
	return m
}

// registerStateMetrics registers the metrics that are read from f when they are collected.
func registerStateMetrics(reg prometheus.Registerer, f *FSM) {
	gauge := func(name, help string, v func() float64) {
		promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{Name: "deucalion_fsm_" + name, Help: help}, v)
	}
	gauge("applied_index", "Index of the last applied log entry.",
		func() float64 { return float64(f.local.applied.index.Load()) })
	gauge("series", "Number of series in the replicated series table.",
		func() float64 { return float64(f.replicated.table.Load().N.Load()) })
	gauge("max_time_seconds", "Largest timestamp accepted; NaN before the first sample.", func() float64 {
		t := f.replicated.maxT.Load()
		if t == storage.NoTime {
			return math.NaN()
		}
		return float64(t) / 1000
	})
	gauge("failed", "1 if this node has stopped applying the log because of a broken invariant, 0 otherwise.", func() float64 {
		if f.Err() != nil {
			return 1
		}
		return 0
	})
	gauge("tasks_running", "Number of tombstone cleanups and user snapshots running on this node.",
		func() float64 { return float64(f.local.tasks.running()) })
	gauge("tasks_limit", "Maximum number of concurrent tombstone cleanups and user snapshots. Further ones are rejected.",
		func() float64 { return maxRunningTasks })
	if reg != nil {
		reg.MustRegister(dedup.Collector(f.Replicas))
	}
}
