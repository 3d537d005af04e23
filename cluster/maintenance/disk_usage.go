// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// usageInterval is the time between scans while the disk has space and nobody reads the metrics.
	usageInterval = time.Minute
	// A scan is reused for usagePauseFactor times its duration, and at least for usagePause.
	usagePause       = 2 * time.Second
	usagePauseFactor = 200
	// usageLogInterval is the time between warnings. The first one waits too, because the files of
	// Prometheus look unneeded until the migration has linked them.
	usageLogInterval = time.Hour
)

var diskUsageDesc = prometheus.NewDesc("deucalion_disk_usage_bytes",
	"Used space on the disk of the data directory, by kind. A file with several hard links counts once, toward the live blocks if they have it.",
	[]string{"kind"}, nil)

// usageMonitor keeps the list of what occupies the disk current, and exports it as a metric.
type usageMonitor struct {
	dir               string
	fsm               *fsm.FSM
	disk              *disk.Monitor
	diskSpace         func(dir string) (free, total int64, err error)
	oldestNotUploaded func() int64 // May be nil.
	logger            *slog.Logger
	failures          prometheus.Counter

	levelChanged chan struct{}
	latest       atomic.Pointer[UsageList]

	mu         sync.Mutex // Held during a scan.
	freshUntil time.Time
	level      disk.Level // At the last scan.
	warnedAt   time.Time
	failing    bool
}

func (m *usageMonitor) run(ctx context.Context) {
	for ctx.Err() == nil {
		m.refresh()
		interval := usageInterval
		if m.disk.Level() != disk.OK {
			interval = reclaimInterval
		}
		select {
		case <-ctx.Done():
		case <-m.levelChanged:
		case <-timeutil.Next(interval):
		}
	}
}

func (m *usageMonitor) diskChanged() {
	select {
	case m.levelChanged <- struct{}{}:
	default:
	}
}

// list returns the result of the last scan.
func (m *usageMonitor) list() UsageList {
	latest := m.latest.Load()
	if latest == nil {
		return UsageList{}
	}
	return *latest
}

// refresh scans the data directory, unless a scan is running or the last one is recent.
func (m *usageMonitor) refresh() {
	if !m.mu.TryLock() {
		return
	}
	defer m.mu.Unlock()
	start, level := time.Now(), m.disk.Level()
	if level == m.level && start.Before(m.freshUntil) {
		return
	}
	free, total, spaceErr := m.diskSpace(m.dir)
	list, err := scanUsage(m.dir, total-free, m.samples())
	m.latest.Store(&list)
	pause := max(usagePause, usagePauseFactor*time.Since(start))
	m.freshUntil = time.Now().Add(min(pause, usageInterval))
	m.reportFailure(errors.Join(spaceErr, err))

	muchUnneeded := spaceErr == nil && list.UnneededBytes() > free/2
	switch {
	case level > m.level:
		m.logger.Warn("Disk space is low", "usage", list.String())
	case muchUnneeded && time.Since(m.warnedAt) >= usageLogInterval:
		m.warnedAt = time.Now()
		m.logger.Warn("Files that retention cannot free are filling the disk", "usage", list.String(), "free", free,
			"remedy", "delete unneeded user snapshots, the old Prometheus files after a complete migration, and before-recovery-* after a verified recovery")
	}
	m.level = level
}

func (m *usageMonitor) reportFailure(err error) {
	if err != nil {
		m.failures.Inc()
		if !m.failing {
			m.logger.Warn("Failed to measure part of the data directory; it counts as the disk usage of other programs", "err", err)
		}
	}
	m.failing = err != nil
}

func (m *usageMonitor) samples() Samples {
	s := Samples{Blocks: m.fsm.Storage().BlockMetas(), Cutoff: m.fsm.Cutoff(), HiddenBefore: math.MinInt64, UploadedBefore: math.MaxInt64}
	rule, deferred := m.fsm.RetentionState().Deferred()
	if deferred {
		s.HiddenBefore = rule.Cutoff
	}
	if m.oldestNotUploaded != nil {
		s.UploadedBefore = m.oldestNotUploaded()
	}
	return s
}

// Describe implements prometheus.Collector.
func (*usageMonitor) Describe(ch chan<- *prometheus.Desc) { ch <- diskUsageDesc }

// Collect implements prometheus.Collector.
func (m *usageMonitor) Collect(ch chan<- prometheus.Metric) {
	m.refresh()
	list := m.list()
	for _, kind := range UsageKinds {
		ch <- prometheus.MustNewConstMetric(diskUsageDesc, prometheus.GaugeValue, float64(list.Bytes[kind]), string(kind))
	}
}
