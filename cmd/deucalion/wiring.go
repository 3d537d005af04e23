// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"
	"github.com/prometheus/prometheus/util/notifications"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/statefulset"
	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/adopt"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/util/active"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/ruler"
	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// node is everything that runs in this process.
type node struct {
	opts     *options
	logger   *slog.Logger
	registry *prometheus.Registry
	features features.Collector // what /api/v1/features shows
	parser   parser.Parser
	notices  *notifications.Notifications // what /api/v1/notifications shows
	config   *reloader

	snapshots   *snapshots.Store
	fsm         *fsm.FSM
	source      promstorage.SampleAndChunkQueryable // this node's state and the remote_read stores
	bucket      *bucket.Later                       // nil without --objstore.config-file, like the next one
	history     *cold.Samples                       // every sample as it is stored, here and in the object storage
	catalog     *catalog.Reader
	bucketAdmin *ship.Admin                         // nil without --objstore.config-file
	exact       promstorage.SampleAndChunkQueryable // see api.Config
	budget      *admission.Budget                   // of memory, for all reads
	engine      *admission.Engine
	server      *server
	external    *url.URL // under which users reach the server
	cluster     *cluster.Node
	imports     *imports.Importer
	digests     *digest.Comparer
	appender    *appender.Appendable
	adopter     *adopt.Adopter
	island      *island.Island
	pods        *statefulset.Set     // nil without --cluster.kubernetes
	discoveries *discovery.SDMetrics // of all discovery managers
	active      *active.File         // what this process is doing
	lastEnd     *active.End          // of the former one, if that was sudden
	started     func()               // ends the note that this process is starting
	suspects    *suspects.Suspects
	scraper     *scraper.Scraper
	ruler       *ruler.Ruler
	handler     http.Handler

	hangups <-chan os.Signal
	quit    chan struct{} // closed when a request asks for the end
	fatal   chan error    // why the process must exit at once
	served  chan error    // why HTTP is no longer served

	islandNotice string // of /api/v1/notifications; of the island alone

	stoppers []func() error // each ends something that this node does without being asked
}

// startNode puts the parts together. It returns when HTTP is being served; the node may still be catching up, which
// /-/ready tells. Each signal in hangups reloads the configuration.
func startNode(o *options, conf *configuration, hangups <-chan os.Signal, logger *slog.Logger) (*node, error) {
	n := &node{
		opts: o, logger: logger, registry: newRegistry(), features: o.featureRegistry(), parser: o.features.parser(),
		hangups: hangups, quit: make(chan struct{}), fatal: make(chan error, 1), served: make(chan error, 1),
	}
	n.notices = notifications.NewNotifications(o.maxNotifications, n.registry)
	n.notices.AddNotification(startingUp)
	n.config = newReloader(o, n.parser, conf, n.notices, logger, n.registry)
	// The steps start from the first to the last. What they start is stopped from the last to the first.
	for _, start := range []func() error{
		n.lockDataDir,
		n.noteWork,
		n.openState,
		n.awaitReload, // which may wait for anything below, and ends when that is cut short
		n.listen,      // before the cluster sees this node: a wrong flag should not make it come and go
		n.startCluster,
		n.watchSuspects,
		n.openSources,
		n.drainRequests, // while the cluster still knows this node
		n.startTracing,
		n.startScraping,
		n.handOver, // when rules have told what they have to, and before HTTP is drained: they go on elsewhere at once
		n.moveIn,
		n.startRules,
		n.watchMajority,
		n.shipHistory,
		n.newHandler,
		n.startShipping, // it may wait for a remote store when it ends, and rules must not wait for their next node meanwhile
		n.applyConfig,
		n.awaitStart,
		n.watchConfig,
		n.serve,
	} {
		if err := start(); err != nil {
			return nil, errors.Join(durable.Explain(err, o.dataDir), n.stop())
		}
	}
	return n, nil
}

// How long the parts may take to end. Together they fit in the 90 s that deploy/ tells of.
const (
	shipTimeout     = 8 * time.Second // the next leader sends the rest
	rulesTimeout    = 3 * time.Second // nobody evaluates meanwhile: the next leader makes up for that
	handOverTimeout = 4 * time.Second
	scrapeTimeout   = 10 * time.Second
	drainTimeout    = 10 * time.Second // for requests that are under way
	clusterTimeout  = 60 * time.Second // for the last snapshot
	reloadTimeout   = 5 * time.Second  // all that a reload waits for has ended by then
)

// onStop adds a stopper, which is run before those that were added earlier. Each has its own time: what hangs must not
// take it from the others.
func (n *node) onStop(within time.Duration, run func(context.Context) error) {
	n.stoppers = append(n.stoppers, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		defer cancel()
		return run(ctx)
	})
}

// onEnd is onStop for what cannot fail.
func (n *node) onEnd(within time.Duration, run func(context.Context)) {
	n.onStop(within, func(ctx context.Context) error {
		run(ctx)
		return nil
	})
}

// onClose is onStop for what takes no time, or as long as it takes.
func (n *node) onClose(run func() error) { n.stoppers = append(n.stoppers, run) }

// orWarn runs stop, whose error means no more than that something was cut off.
func (n *node) orWarn(text string, stop func(context.Context) error) func(context.Context) {
	return func(ctx context.Context) {
		if err := stop(ctx); err != nil {
			n.logger.Warn(text, "err", err)
		}
	}
}

// untilStop runs work beside everything else. A stop ends its context and waits for it.
func (n *node) untilStop(work func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	n.onEnd(0, func(context.Context) {
		cancel()
		wg.Wait()
	})
}

// stop takes the node down, also a half-started one.
func (n *node) stop() error {
	var errs []error
	for _, stop := range slices.Backward(n.stoppers) {
		errs = append(errs, stop())
	}
	return errors.Join(errs...)
}
