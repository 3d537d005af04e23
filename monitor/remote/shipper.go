// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// ShipperOptions configures a Shipper.
type ShipperOptions struct {
	Cluster Cluster
	FSM     *fsm.FSM
	// Islands makes the leader send the samples of an outage before the live ones.
	Islands Islands
	// Dir is the data directory. The Shipper owns its subdirectory remote-write.
	Dir string
	// FlushDeadline is how long a queue may keep sending when it is stopped. It corresponds to
	// --storage.remote.flush-deadline. The default is one minute.
	FlushDeadline time.Duration
	// TypeAndUnitLabels enables the feature type-and-unit-labels.
	TypeAndUnitLabels bool
	// Transport replaces the configured HTTP client of all endpoints in tests. Optional.
	Transport  http.RoundTripper
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Shipper sends committed samples to the configured remote-write endpoints while this node is the
// leader, using Prometheus's queue managers. It records the position of each endpoint in the Raft
// log, so that the next leader continues from there. Safe for concurrent use.
type Shipper struct {
	opts    ShipperOptions
	metrics *shipMetrics
	// dir holds the blocks of the offers. The queues look for a WAL in it. There is none, because their
	// WAL watchers would list it every 100 ms. Instead they fail every 5 s, which mutingHandler hides.
	// See TestQueueHasNoWAL.
	dir string

	agreement *rollout.Registry
	access    accessState
	gapWaits  sync.Map        // By endpoint ID, the *feed that waits for another voter. See log_gap.go.
	stopping  context.Context // Canceled by Stop.
	leave     context.CancelFunc

	mu        sync.Mutex      // Protects the fields below.
	endpoints []*endpoint     // Those of the configuration file. Nil before the first ApplyConfig.
	previous  []*endpoint     // Those of earlier files that may still be agreed. See activeEndpoints.
	changed   chan struct{}   // Closed and replaced when endpoints changes.
	stopped   context.Context // The context passed to Stop. Nil before that.
	offers    []*offer        // In the order of the calls of Offer.

	sending    sync.WaitGroup // Tracks the offers, the terms, and their feeds, which can outlast them.
	background sync.WaitGroup // Tracks the goroutines of joinCluster.
}

// NewShipper returns a Shipper that sends whenever this node is the leader, and registers its
// metrics with o.Registerer. It has no endpoints until ApplyConfig is called.
func NewShipper(o ShipperOptions) (*Shipper, error) {
	if o.FlushDeadline <= 0 {
		o.FlushDeadline = time.Minute
	}
	dir := filepath.Join(o.Dir, "remote-write")
	// Fail at startup if the Prometheus version does not support the patch.
	probe := remote.NewWriteStorage(nil, nil, dir, time.Second, nil, false)
	_, err := prompatch.QueueManager(probe)
	if err = errors.Join(err, probe.Close()); err != nil {
		return nil, err
	}
	s := &Shipper{
		opts: o, metrics: newShipMetrics(o.Registerer, o.FSM), dir: dir,
		agreement: o.Cluster.Agreement, changed: make(chan struct{}),
	}
	s.stopping, s.leave = context.WithCancel(context.Background())
	s.joinCluster(s.stopping, o.Cluster)
	s.resumeOffers()
	s.serveOffers(o.Cluster.RPC)
	o.Cluster.WhileLeading(s.lead)
	return s, nil
}

// ApplyConfig applies the remote_write sections of c. It may be called on any node. Queues whose
// section is unchanged keep running. On error, nothing changes.
func (s *Shipper) ApplyConfig(c *config.Config) error { return s.applyConfig(c, time.Now()) }

// PrepareConfig checks c, and returns a function like ApplyConfig. New endpoints get the samples from
// this call on, which includes those of the jobs that are applied first.
func (s *Shipper) PrepareConfig(c *config.Config) (apply func(*config.Config) error, _ error) {
	loadedAt := time.Now()
	return func(c *config.Config) error { return s.applyConfig(c, loadedAt) }, CheckWriteConfig(c)
}

func (s *Shipper) applyConfig(c *config.Config, loadedAt time.Time) error {
	endpoints, err := newEndpoints(c)
	if err != nil {
		return err
	}
	current := s.currentEndpoints()
	for _, e := range endpoints {
		e.loadedAt = loadedAt
		i := slices.IndexFunc(current, func(old *endpoint) bool { return old.key == e.key })
		if i >= 0 {
			e.loadedAt = current[i].loadedAt
		}
	}
	if s.opts.Transport != nil {
		for _, e := range endpoints {
			e.client.Load().Client = &http.Client{Transport: queryTransport{s.opts.Transport, e.config.URL.RawQuery}}
		}
	}
	s.replaceEndpoints(endpoints)
	return nil
}

func (s *Shipper) replaceEndpoints(endpoints []*endpoint) {
	defer s.agreement.Hold()()
	want, own := s.agreement.View().Agreed[rollout.WriteRelabeling], hashesOf(endpoints)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.previous = slices.DeleteFunc(slices.Concat(s.previous, s.endpoints), func(e *endpoint) bool {
		return want[e.id] != e.relabeling || own[e.id] == e.relabeling
	})
	s.endpoints = endpoints
	s.metrics.setConfigured(endpoints)
	s.agreement.Set(rollout.WriteRelabeling, own)
	s.agreement.Keep(rollout.WriteRelabeling, hashesOf(s.previous))
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *Shipper) currentEndpoints() []*endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.endpoints
}

// hasEndpoints reports whether any endpoint may be active. If not, none can become active until the
// returned channel is closed.
func (s *Shipper) hasEndpoints() (bool, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.endpoints)+len(s.previous) > 0, s.changed
}

// Stop stops remote write. The queues are flushed for at most the flush deadline, and only until
// one second before the deadline of ctx. Then the final positions are recorded in the Raft log, so
// Stop must be called while the node can still commit entries.
//
// Stop waits for all goroutines until ctx is done. A feed whose queue is full can take up to
// max_backoff to stop, but sends nothing more.
func (s *Shipper) Stop(ctx context.Context) error {
	s.mu.Lock()
	s.stopped = ctx
	s.mu.Unlock()
	s.leave()
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.sending.Wait()
		s.background.Wait()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return errors.New("timed out waiting for remote-write queues that are in a retry backoff")
	}
}
