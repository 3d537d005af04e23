// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// logInterval is the time between log messages about one kind of operation.
const logInterval = 10 * time.Minute

// shortages reports rejected reservations. It is guarded by Budget.mu.
type shortages struct {
	logger    *slog.Logger
	postponed *prometheus.CounterVec
	logged    map[Kind]time.Time
}

func newShortages(logger *slog.Logger, reg prometheus.Registerer) *shortages {
	s := &shortages{logger: logger, logged: map[Kind]time.Time{}}
	s.postponed = promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_disk_postponed_total",
		Help: "Attempts at an operation that were postponed or rejected because its output did not fit on the disk.",
	}, []string{"kind"})
	for _, kind := range kinds {
		s.postponed.WithLabelValues(string(kind))
	}
	return s
}

func (s *shortages) record(kind Kind, err error) {
	s.postponed.WithLabelValues(string(kind)).Inc()
	if time.Since(s.logged[kind]) >= logInterval {
		s.logged[kind] = time.Now()
		s.logger.Warn("Postponed an operation for lack of disk space; if this repeats, enlarge the disk or shorten the retention",
			"kind", kind, "err", err)
	}
}

func (b *Budget) registerMetrics(reg prometheus.Registerer) {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_disk_reserved_bytes",
		Help: "Disk space that running compactions, cleanups, imports and catch-ups have reserved.",
	}, func() float64 { return float64(b.reserved.Load()) })
}
