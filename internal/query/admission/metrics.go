// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type budgetMetrics struct {
	waited prometheus.Counter
	ended  *prometheus.CounterVec // by reason
}

func newMetrics(b *Budget, reg prometheus.Registerer) *budgetMetrics {
	f := promauto.With(reg)
	gauge := func(name, help string, value func() int64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			b.mu.Lock()
			defer b.mu.Unlock()
			return float64(value())
		})
	}
	gauge("deucalion_reads_memory_bytes", "Memory that the reads under way hold, as far as it is known beforehand.", func() int64 { return b.held })
	gauge("deucalion_reads_memory_limit_bytes", "Memory that there is for reads: it follows GOMEMLIMIT and what the series take.", b.room)
	gauge("deucalion_reads_waiting", "Reads that wait for memory which others hold.", func() (n int64) {
		for r := range b.reads {
			if r.waits {
				n++
			}
		}
		return n
	})
	m := &budgetMetrics{
		waited: f.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_reads_waited_total",
			Help: "How often a read had to wait for memory.",
		}),
		ended: f.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_reads_ended_total",
			Help: "Reads that were refused or ended: too_large for this node, busy because others held the memory for too long, memory when nothing else helped, suspect because two nodes have died of the same, away because the object storage did not answer, lost because an object there is damaged or missing.",
		}, []string{"reason"}),
	}
	for _, reason := range []string{tooLarge, busy, lowHeap, suspect, away, lost} {
		m.ended.WithLabelValues(reason)
	}
	return m
}
