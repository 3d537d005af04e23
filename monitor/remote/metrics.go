// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/libmetrics"
	"github.com/deucaliondb/deucalion/storage"
)

// shipMetrics holds the metrics of a Shipper.
type shipMetrics struct {
	position    *prometheus.GaugeVec
	behind      *prometheus.GaugeVec
	delay       *prometheus.GaugeVec
	failing     *prometheus.GaugeVec
	skipped     *prometheus.CounterVec
	lost        *prometheus.CounterVec
	rejected    *prometheus.CounterVec
	dropped     *prometheus.CounterVec
	unconfirmed *prometheus.CounterVec
	failures    *prometheus.CounterVec
	unsent      prometheus.Counter
	// queues collects the metrics of Prometheus's queues. It omits the WAL metrics, because there
	// is no WAL, and the highest timestamp, which is the same for all queues.
	queues *libmetrics.Collector
	// replaced collects our versions of the metrics that queues omits. See exportQueue.
	replaced libmetrics.Collector

	mu         sync.Mutex // Protects the fields below.
	running    []*feed
	configured []*endpoint
}

const (
	highestTimestamp      = "prometheus_remote_storage_highest_timestamp_in_seconds"
	queueHighestTimestamp = "prometheus_remote_storage_queue_highest_timestamp_seconds"
	queueHighestSent      = "prometheus_remote_storage_queue_highest_sent_timestamp_seconds"
)

func newShipMetrics(reg prometheus.Registerer, f *fsm.FSM) *shipMetrics {
	p := promauto.With(reg)
	gauge := func(name, help string) *prometheus.GaugeVec {
		return p.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"remote_name"})
	}
	counter := func(name, help, label string) *prometheus.CounterVec {
		return p.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	}
	m := &shipMetrics{
		position: gauge("deucalion_remote_storage_position",
			"Raft log index up to which all samples have been delivered to the remote-write endpoint. Exported by the leader only."),
		behind: gauge("deucalion_remote_storage_behind_entries",
			"Number of applied Raft log entries not yet known to be delivered to the remote-write endpoint. Exported by the leader only."),
		delay: gauge("deucalion_remote_storage_delay_seconds",
			"Age of the oldest Raft log entry not yet known to be delivered to the remote-write endpoint. A few seconds are normal. Exported by the leader only."),
		failing: gauge("deucalion_remote_storage_failing",
			"1 if the latest request to the remote-write endpoint failed for a reason other than its samples. Exported by the leader only."),
		skipped: counter("deucalion_remote_storage_skipped_entries_total",
			"Raft log entries that were never sent to the remote-write endpoint because the log had been compacted.", "remote_name"),
		lost: counter("deucalion_remote_storage_lost_samples_total",
			"Samples that were never sent to the remote-write endpoint because their series had been evicted from the series table.", "remote_name"),
		rejected: counter("deucalion_remote_storage_repeats_refused_total",
			"Samples that were sent again after a failover, a reload or a retry, and that the remote-write endpoint rejected as duplicate or out of order.", "remote_name"),
		unconfirmed: counter("deucalion_remote_storage_repeats_unconfirmed_total",
			"Samples that were sent again, and that an endpoint without remote write 2.0 rejected together with a repeat. The endpoint usually has them, but may lack some.", "remote_name"),
		dropped: counter("deucalion_remote_storage_dropped_samples_total",
			"Samples that the remote-write endpoint rejected, or that could not be sent to it. Excludes relabeling, repeats, and the samples of skipped log entries.", "remote_name"),
		failures: counter("deucalion_remote_storage_failures_total",
			"Remote-write failures that are retried, by step: read (reading the Raft log or the samples of an outage), queue (starting a queue), position (recording the position).", "step"),
		unsent: p.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_unsent_samples_total",
			Help: "Samples that this node merged after island mode, that the leader did not send before the live ones, and that a remote-write endpoint rejected or did not receive. A sample counts once per endpoint.",
		}),
		queues: &libmetrics.Collector{Filter: func(name string) bool {
			return strings.HasPrefix(name, "prometheus_remote_storage_") && name != highestTimestamp && name != queueHighestTimestamp && name != queueHighestSent
		}},
	}
	for _, step := range []string{"read", "queue", "position"} {
		m.failures.WithLabelValues(step)
	}
	p.NewGaugeFunc(prometheus.GaugeOpts{
		Name: highestTimestamp,
		Help: "Highest timestamp that has been accepted, in seconds since epoch. 0 when no data has been received yet.",
	}, func() float64 {
		if t := f.MaxTime(); t != storage.NoTime {
			return float64(t / 1000)
		}
		return 0
	})
	reg.MustRegister(m.queues, &m.replaced)
	return m
}

// exportQueue exports the metrics of the queue of f until unexport is called.
func (m *shipMetrics) exportQueue(f *feed, q *queue) (unexport func()) {
	endpoint := prometheus.Labels{"remote_name": f.endpoint.name, "url": redactQuery(f.endpoint.config.URL).Redacted()}
	highest := prometheus.NewDesc(queueHighestTimestamp,
		"Highest timestamp that was enqueued or is waiting in the Raft log, in seconds since epoch. 0 when no data has been received yet.", nil, endpoint)
	highestSent := prometheus.NewDesc(queueHighestSent,
		"Highest timestamp that was sent, in seconds since epoch. In a new queue or with a long delay, at most the time at which the backlog begins.", nil, endpoint)
	timestamps := prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		status, _ := q.status() // The feed reports errors.
		status = status.withBacklog(f.delay(), f.newestTimestamp())
		out <- prometheus.MustNewConstMetric(highest, prometheus.GaugeValue, status.newestEnqueued)
		out <- prometheus.MustNewConstMetric(highestSent, prometheus.GaugeValue, status.newestSent)
	})
	m.queues.Add(q.registry)
	m.replaced.Add(&timestamps)
	return func() {
		m.queues.Remove(q.registry)
		m.replaced.Remove(&timestamps)
	}
}

// withBacklog corrects the timestamps, whose difference Prometheus's mixin takes for the delay. A queue
// knows neither the samples that wait in the log, nor what its predecessor has sent. newestStored is
// only a limit, because relabeling may drop all recent samples.
func (s queueStatus) withBacklog(delay time.Duration, newestStored int64) queueStatus {
	// With a long delay, a higher timestamp has come from the future, or from a shard that is not stuck.
	if s.newestSent == 0 || delay > backlogDrainInterval {
		s.newestSent = min(cmp.Or(s.newestSent, s.newestEnqueued), float64(time.Now().Add(-delay).Unix()))
	}
	waiting := min(s.newestSent+math.Floor(delay.Seconds()), float64(newestStored/1000))
	s.newestEnqueued = max(s.newestEnqueued, waiting)
	return s
}

func (m *shipMetrics) endpointCounters() []*prometheus.CounterVec {
	return []*prometheus.CounterVec{m.skipped, m.lost, m.rejected, m.unconfirmed, m.dropped}
}

// feedStarted exports the counters of an endpoint with the value zero, so that rate() sees their
// first increase.
func (m *shipMetrics) feedStarted(f *feed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = append(m.running, f)
	for _, v := range m.endpointCounters() {
		v.WithLabelValues(f.endpoint.name)
	}
}

func (m *shipMetrics) feedStopped(f *feed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = slices.DeleteFunc(m.running, func(other *feed) bool { return other == f })
	m.deleteUnusedLocked(f.endpoint)
}

func (m *shipMetrics) setConfigured(endpoints []*endpoint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	previous := m.configured
	m.configured = endpoints
	m.deleteUnusedLocked(previous...)
}

// deleteUnusedLocked deletes the counters of removed endpoints whose feeds have stopped. A former
// leader keeps those of the other endpoints, because their last increase may not be scraped yet.
func (m *shipMetrics) deleteUnusedLocked(candidates ...*endpoint) {
	for _, c := range candidates {
		configured := slices.ContainsFunc(m.configured, func(e *endpoint) bool { return e.name == c.name })
		running := slices.ContainsFunc(m.running, func(f *feed) bool { return f.endpoint.name == c.name })
		if configured || running {
			continue
		}
		for _, v := range m.endpointCounters() {
			v.DeleteLabelValues(c.name)
		}
	}
}
