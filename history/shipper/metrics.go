// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/history/bucket"
)

type metrics struct {
	failures, foreign prometheus.Counter
}

func newMetrics(s *shipper) *metrics {
	with := promauto.With(s.opts.Registerer)
	gauge := func(name, help string, value func(bucket.Catalog, bucket.Scope) float64) {
		with.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			c, err := s.catalog.Get()
			if err != nil {
				return math.NaN()
			}
			return value(c, bucket.ScopeOf(s.opts.Labels()))
		})
	}
	gauge("deucalion_ship_until_timestamp_seconds",
		"End of the newest range that was uploaded to object storage. 0 before the first upload.",
		func(bucket.Catalog, bucket.Scope) float64 { return float64(UploadPosition(s.opts.FSM)) / 1000 })
	gauge("deucalion_ship_local_timestamp_seconds",
		"Timestamp from which all uploaded samples are also on local disk. +Inf if none are.",
		func(c bucket.Catalog, _ bucket.Scope) float64 {
			oldest, _ := s.opts.FSM.StartTime() // StartTime never fails.
			if oldest = max(oldest, c.Kept); oldest < math.MaxInt64 {
				return float64(oldest) / 1000
			}
			return math.Inf(1)
		})
	gauge("deucalion_ship_pending_changes",
		"Deletes and imports that the cluster's blocks in object storage do not reflect yet. Queries already do.",
		func(c bucket.Catalog, scope bucket.Scope) float64 { return float64(len(pendingChanges(c, scope))) })
	gauge("deucalion_ship_missing_blocks",
		"Blocks in object storage that have lost objects, are corrupt or unreadable, or are excluded from queries.",
		func(c bucket.Catalog, _ bucket.Scope) float64 {
			return float64(len(unhealthyBlocks(c)) + len(withoutDownsampled(c.Gaps)) + int(s.unreadable.Load()))
		})
	gauge("deucalion_ship_blocks_awaiting_adoption",
		"Read-only blocks in object storage that a delete or the retention would remove samples from.",
		func(c bucket.Catalog, scope bucket.Scope) float64 { return float64(awaitingAdoption(c, scope)) })
	gauge("deucalion_ship_fenced", "1 while compaction and deletion are paused because another copy of this cluster has written to the bucket.",
		func(c bucket.Catalog, _ bucket.Scope) float64 {
			if fenced(c) {
				return 1
			}
			return 0
		})
	return &metrics{
		failures: with.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_ship_failures_total",
			Help: "Failed attempts to upload, list, compact, verify or delete blocks in object storage.",
		}),
		foreign: with.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_ship_foreign_changes_total",
			Help: "Blocks of this cluster that another program, such as Thanos Compact, has compacted or marked for deletion.",
		}),
	}
}
