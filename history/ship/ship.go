// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ship maintains a cluster's history in object storage. The leader runs these tasks, each
// of which fails and retries on its own, and records the results in the catalog:
//
//   - changes.go turns deletes into masks, and imports into ranges to upload.
//   - record.go writes the owner record, which detects a second writer and a wrong bucket.
//   - reconcile.go compares the catalog with the bucket.
//   - upload.go uploads local samples, two hours at a time.
//   - compact.go merges the cluster's own blocks and rewrites blocks for deletes.
//   - dispose.go marks and deletes blocks. No other code does.
//
// The cluster reads every block with its external labels, but changes only the blocks that it wrote
// or that an operator adopted, see catalog.Block.Writable.
package ship

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

const (
	pollInterval  = time.Second
	retryInterval = 15 * time.Second
)

// ErrNoLabels is returned for a cluster without external labels.
var ErrNoLabels = errors.New("external_labels in the configuration file must name this cluster, or its blocks cannot be told from others in the object storage")

// Options configure the package. All fields but Retention are required.
type Options struct {
	Open       func() (objstore.Bucket, error) // see bucket.Open
	Cluster    *cluster.Node
	FSM        *fsm.FSM
	Appendable *appender.Appendable // commits changes of the catalog
	Labels     func() labels.Labels // the external labels in effect
	// FileLabels returns the external labels of this node's configuration file.
	FileLabels func() labels.Labels
	// Incomplete returns why old samples are still arriving, or nil. Uploads wait for it.
	Incomplete func(term context.Context) error
	// Samples supplies the Store through which blocks are read.
	Samples *cold.Samples
	// Retention, if it is above 0, is this node's vote on the age at which blocks expire. It replaces
	// BucketRetention in cluster.Config.Settings.
	Retention  time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// shipper holds what outlives a term.
type shipper struct {
	opts    Options
	catalog *catalog.Reader
	metrics *metrics

	mu      sync.Mutex      // protects the following
	bucket  objstore.Bucket // nil until it could be opened
	sighted sighting
	errs    map[string]error // the latest error of each failing task, while this node leads
}

// Start runs the background tasks until the cluster's node stops. It returns an error for an invalid
// configuration, but not for a bucket that is unreachable.
func Start(o Options) error {
	s := &shipper{opts: o, catalog: catalog.NewReader(o.FSM), errs: map[string]error{}}
	s.metrics = newMetrics(s)
	var unreachable net.Error
	if _, err := s.open(); err != nil && !errors.As(err, &unreachable) {
		return err
	}
	o.Cluster.SetBucketRetention(o.Retention)
	o.Cluster.Show("history", s.status)
	o.Cluster.Tell(sightingAttribute, func() any { return s.sighting() })
	o.Cluster.Go(s.watchRecord)
	o.Cluster.WhileLeading(s.lead)
	return nil
}

// open returns the bucket, which some providers can only open while it is reachable.
func (s *shipper) open() (objstore.Bucket, error) {
	s.mu.Lock()
	b := s.bucket
	s.mu.Unlock()
	if b != nil {
		return b, nil
	}
	b, err := s.opts.Open()
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bucket == nil {
		s.bucket = bucket.Patient{Bucket: objstore.WrapWithMetrics(b, s.opts.Registerer, b.Name())}
	}
	return s.bucket, nil
}

// leader holds the state of one term. Only the term's goroutine uses it.
type leader struct {
	*shipper
	store  objstore.Bucket
	labels labels.Labels // fixed while a task runs, like scope
	scope  catalog.Scope
	// uncertain reports that a commit failed and may still be applied.
	uncertain bool
	// notBefore delays the retries of tasks, and of single blocks within a task.
	notBefore map[any]time.Time
	failedAt  map[ulid.ULID]time.Time

	record  recordState
	listing listingState
}

// task does one unit of work. more reports that it should run again at once.
type task struct {
	name string
	run  func(term context.Context, c catalog.Catalog) (more bool, err error)
}

func (s *shipper) lead(term context.Context) {
	l := &leader{shipper: s, notBefore: map[any]time.Time{}, failedAt: map[ulid.ULID]time.Time{}}
	defer s.clearErrors()
	tasks := []task{
		{"record changes", l.foldChanges},
		{recordTask, l.syncRecord},
		{"list blocks", l.reconcile},
		{"compare marked blocks", l.settleDispute},
		{"upload", l.uploadNext},
		{"upload again", l.uploadDirty},
		{"verify blocks", l.verifySuspect},
		{"match deletes", l.matchDeletes},
		{"compact", l.compact},
		{"delete blocks", l.sweep},
	}
	for term.Err() == nil {
		busy := false
		for _, t := range tasks {
			if term.Err() == nil && l.due(t.name) {
				busy = l.run(term, t) || busy
			}
		}
		if !busy {
			cluster.Sleep(term, pollInterval)
		}
	}
}

func (l *leader) run(term context.Context, t task) (more bool) {
	c, ready, err := l.prepare(term)
	if ready {
		more, err = t.run(term, c)
	}
	l.setError(t.name, err)
	if err != nil && term.Err() == nil {
		l.metrics.failures.Inc()
		l.opts.Logger.Warn("Object storage task failed, will retry", "task", t.name, "err", err)
		if !more { // Otherwise the task has delayed the failed block, and continues with the others.
			l.delay(t.name, retryInterval)
		}
	}
	return more
}

// prepare returns the catalog for the next task. ready is false while no task may run.
func (l *leader) prepare(term context.Context) (c catalog.Catalog, ready bool, err error) {
	// Below this level, older nodes could not read the catalog and would delete without a proof.
	if l.opts.FSM.Settings().MinVersion < entry.LevelOwnership || !l.majorityHasBucket() {
		return c, false, nil
	}
	if l.labels = l.opts.Labels(); l.labels.IsEmpty() {
		return c, false, ErrNoLabels
	}
	l.scope = catalog.ScopeOf(l.labels)
	if l.store, err = l.open(); err != nil {
		return c, false, err
	}
	if err := l.initialize(term); err != nil {
		return c, false, err
	}
	c, err = l.catalog.Get()
	return c, err == nil, err
}

func (l *leader) due(key any) bool {
	if time.Now().Before(l.notBefore[key]) {
		return false
	}
	delete(l.notBefore, key)
	return true
}

func (l *leader) delay(key any, d time.Duration) { l.notBefore[key] = time.Now().Add(d) }

// now returns the earlier of this node's clock and the cluster's, so that one clock that is ahead
// can neither expire a block nor shorten its grace period.
func now(n *cluster.Node) time.Time {
	sure, _ := n.Newest()
	return sure.Add(-peers.MaxAhead)
}
