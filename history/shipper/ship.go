// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const (
	pollInterval  = time.Second
	retryInterval = 15 * time.Second
	// taskSlice limits how long a task that processes many blocks keeps the other tasks waiting.
	taskSlice = 5 * time.Second
)

// ErrNoLabels is returned for a cluster without external labels.
var ErrNoLabels = errors.New("external_labels in the configuration file must name this cluster, so that its blocks can be distinguished from others in object storage")

// Options configures Start and NewAdmin. All fields are required.
type Options struct {
	Open    func() (objstore.Bucket, error) // Opens the bucket; see bucket.Open.
	Cluster *cluster.Node
	FSM     *fsm.FSM
	Labels  func() labels.Labels // Returns the external labels in effect.
	// FileLabels returns the external labels of this node's configuration file.
	FileLabels func() labels.Labels
	// Incomplete returns an error while old samples are still arriving, for example from a
	// migration. Uploads wait until it returns nil.
	Incomplete func(term uint64) error
	// Samples supplies the Store through which blocks are read.
	Samples    *store.Samples
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// shipper holds the state that every node keeps, across leadership terms.
type shipper struct {
	opts    Options
	writer  kv.Writer // Commits changes to the catalog.
	catalog *bucket.CatalogReader
	metrics *metrics
	access  accessState
	// unreadable counts the otherwise healthy blocks whose requests fail, while this node leads.
	unreadable atomic.Int64
	// observing has the progress of the listing under way, or is nil.
	observing atomic.Pointer[progress.Tracker]

	mu        sync.Mutex      // Guards the fields below.
	bucket    objstore.Bucket // Nil until the bucket has been opened.
	lastCheck protocol.OwnerRecordCheck
	errs      map[string]error // The latest error of each failing task, while this node is the leader.
}

// Start starts the background tasks, which run until the node stops. It returns an error if the
// configuration is invalid, but not if the bucket is unreachable.
func Start(o Options) error {
	s := &shipper{opts: o, writer: o.Cluster.Requests, catalog: bucket.NewCatalogReader(o.FSM), errs: map[string]error{}}
	s.metrics = newMetrics(s)
	var unreachable net.Error
	if _, err := s.open(); err != nil && !errors.As(err, &unreachable) {
		return err
	}
	protocol.HistoryField.Publish(o.Cluster.Reporter, s.status)
	protocol.BucketAttr.Publish(o.Cluster.Reporter, s.lastRecordCheck)
	o.Cluster.Health.AddHealthCheck(health.BucketAccess, s.checkAccess)
	o.Cluster.Life.Go(s.watchRecord)
	o.Cluster.Life.Go(s.watchWrites)
	o.Cluster.Leadership.WhileLeading(s.lead)
	return nil
}

func (s *shipper) disk() *diskbudget.Budget { return s.opts.FSM.Storage().DiskBudget() }

// open returns the bucket, opening it on first use.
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
		s.bucket = bucket.TimeoutBucket{Bucket: objstore.WrapWithMetrics(b, s.opts.Registerer, b.Name())}
	}
	return s.bucket, nil
}

// now returns the earlier of this node's clock and the cluster's, so that one clock that is ahead
// can neither expire a block nor shorten its deletion delay.
func now(n *cluster.Node) time.Time {
	sure, _ := n.Clock.Newest()
	return sure.Add(-peers.MaxAhead)
}
