// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package remotestore talks to the remote stores of the configuration file. The leader sends what is committed to those of
// remote_write, from a replicated position on, and every node reads from those of remote_read.
package remotestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/libmetrics"
	"github.com/deucaliondb/deucalion/storage"
)

// ShipLog is what shipping needs of *cluster.Node, which describes it.
type ShipLog interface {
	WhileLeading(fn func(ctx context.Context))
	Propose(ctx context.Context, entry []byte) (fsm.Result, error)
	AppliedEntry(index uint64) ([]byte, error)
	FirstLogIndex() uint64
}

// ShipperOptions configure a Shipper.
type ShipperOptions struct {
	Log ShipLog
	FSM *fsm.FSM
	// Dir is the data directory; remote-write in it is the Shipper's.
	Dir string
	// FlushDeadline is how long a queue may send what it has when it ends, as --storage.remote.flush-deadline (default 1 min).
	FlushDeadline time.Duration
	// TypeAndUnitLabels is the feature type-and-unit-labels.
	TypeAndUnitLabels bool
	Logger            *slog.Logger
	Registerer        prometheus.Registerer
}

// Shipper sends what is committed to the remote stores of the configuration file, from the leader, with Prometheus's
// queue managers. How far each of them has got is kept in the log: the next leader goes on there. Goroutine-safe.
type Shipper struct {
	opts    ShipperOptions
	metrics *shipMetrics
	dir     string // of the empty WAL

	mu      sync.Mutex // protects the following
	want    []*remoteStore
	changed chan struct{}   // closed and replaced when want changes
	stopped context.Context // set by Stop: how long that may take
	term    *shipTerm       // the newest one, or nil

	ending sync.WaitGroup // feeds of terms that are over
}

// NewShipper registers its metrics with o.Registerer, and ships whenever this node leads. Without ApplyConfig there are no
// remote stores.
func NewShipper(o ShipperOptions) (*Shipper, error) {
	if o.FlushDeadline <= 0 {
		o.FlushDeadline = time.Minute
	}
	dir := filepath.Join(o.Dir, "remote-write")
	if err := makeEmptyWAL(dir); err != nil {
		return nil, fmt.Errorf("directory of remote write: %w", err)
	}
	probe := remote.NewWriteStorage(nil, nil, dir, time.Second, nil, false)
	_, err := prompatch.QueueManager(probe)
	if err = errors.Join(err, probe.Close()); err != nil {
		return nil, err
	}
	s := &Shipper{opts: o, metrics: newShipMetrics(o.Registerer, o.FSM), dir: dir, changed: make(chan struct{})}
	o.Log.WhileLeading(s.lead)
	return s, nil
}

// ApplyConfig takes the remote stores of c, on any node. Queues whose section has not changed go on. On an error nothing
// changes.
func (s *Shipper) ApplyConfig(c *config.Config) error {
	want, err := remoteStores(c)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.want = want
	close(s.changed)
	s.changed = make(chan struct{})
	return nil
}

// Stop ends the shipping: the queues send what they have, for the flush deadline at most and until a second before ctx
// ends, and what has arrived is noted in the log. It must be called while the node still takes part. It waits for all
// goroutines, but not longer than ctx: a queue that waits to repeat an attempt ends within a flush deadline by itself,
// without sending anything more.
func (s *Shipper) Stop(ctx context.Context) error {
	s.mu.Lock()
	s.stopped = ctx
	t := s.term
	s.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if t != nil {
			t.cancel()
			<-t.ended
		}
		s.ending.Wait()
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return errors.New("queues that wait to repeat an attempt were not waited for")
	}
}

// shipMetrics are the metrics of a Shipper.
type shipMetrics struct {
	position *prometheus.GaugeVec
	behind   *prometheus.GaugeVec
	skipped  *prometheus.CounterVec
	lost     *prometheus.CounterVec
	rewinds  *prometheus.CounterVec
	refused  *prometheus.CounterVec
	failures *prometheus.CounterVec
	// queues has the metrics of the library's queues. What they say of a WAL is left out, for there is none, and so is the
	// highest timestamp, which is the same for all.
	queues *libmetrics.Collector
}

const highestTimestamp = "prometheus_remote_storage_highest_timestamp_in_seconds"

func newShipMetrics(reg prometheus.Registerer, f *fsm.FSM) *shipMetrics {
	p := promauto.With(reg)
	gauge := func(name, help string) *prometheus.GaugeVec {
		return p.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"remote_name"})
	}
	counter := func(name, help, label string) *prometheus.CounterVec {
		return p.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	}
	m := &shipMetrics{
		position: gauge("deucalion_remote_storage_position", "Log index up to which everything has been delivered to the remote store. On the leader only."),
		behind:   gauge("deucalion_remote_storage_behind_entries", "Log entries that the queue of the remote store has not taken up yet. On the leader only."),
		skipped:  counter("deucalion_remote_storage_skipped_entries_total", "Log entries that the remote store will never get, for this node's log does not hold them any more.", "remote_name"),
		lost:     counter("deucalion_remote_storage_lost_samples_total", "Samples that the remote store will never get, for their series had been dropped from the series table before they were read.", "remote_name"),
		rewinds:  counter("deucalion_remote_storage_rewinds_total", "Times a queue had thrown data away, which was then read and sent again.", "remote_name"),
		refused:  counter("deucalion_remote_storage_repeats_refused_total", "Samples that the remote store refused while they may have been sent before, by an earlier leader.", "remote_name"),
		failures: counter("deucalion_remote_storage_failures_total", "Failed steps of shipping, which are tried again: read (of the log), queue (start of one), position (noting it in the log).", "step"),
		queues: &libmetrics.Collector{Wanted: func(name string) bool {
			return strings.HasPrefix(name, "prometheus_remote_storage_") && name != highestTimestamp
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
	reg.MustRegister(m.queues)
	return m
}

// begin exports the counters of a remote store from the start: an alert on a rate needs the zero.
func (m *shipMetrics) begin(name string) {
	for _, v := range []*prometheus.CounterVec{m.skipped, m.lost, m.rewinds, m.refused} {
		v.WithLabelValues(name)
	}
}
