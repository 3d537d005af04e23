// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type budgetMetrics struct {
	waited  prometheus.Counter
	aborted *prometheus.CounterVec // labeled by reason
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
	gauge("deucalion_reads_memory_bytes",
		"Estimated memory reserved by running queries and other reads.",
		b.reserved.Load)
	gauge("deucalion_reads_memory_limit_bytes",
		"Memory available to queries and other reads. Derived from GOMEMLIMIT and the memory that the other consumers use.",
		b.capacity)
	gauge("deucalion_reads_waiting",
		"Number of reads waiting for memory that other reads have reserved.",
		func() (n int64) {
			for r := range b.reads {
				if r.waiting {
					n++
				}
			}
			return n
		})
	m := &budgetMetrics{
		waited: f.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_reads_waited_total",
			Help: "Total number of times that a read had to wait for memory.",
		}),
		aborted: f.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_reads_ended_total",
			Help: "Reads that were rejected or aborted, by reason: too_large (does not fit on this node), " +
				"busy (timed out waiting for memory, or gave way to other work), memory (the node was about to run out of memory), " +
				"suspect (quarantined after two nodes crashed while running it), away (object storage is unreachable), " +
				"lost (an object in object storage is corrupt or missing), canceled (by an administrator).",
		}, []string{"reason"}),
	}
	for _, reason := range []string{reasonTooLarge, reasonBusy, reasonMemory, reasonQuarantined, reasonUnavailable, reasonLost, reasonCanceled} {
		m.aborted.WithLabelValues(reason)
	}
	return m
}
