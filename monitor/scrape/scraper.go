// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	promdiscovery "github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/discovery"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// Options configures a Scraper.
type Options struct {
	Cluster    Cluster
	Appendable storage.AppendableV2
	// Records is the state machine that Appendable writes to. It knows the scrapes of all nodes.
	Records *fsm.FSM
	// StoredLabels returns the storage's copy of a label set, if it has the series. The scrape caches
	// then share that copy.
	StoredLabels func(labels.Labels) (labels.Labels, bool)
	// MaxStall is the longest time without commits that the scraper bridges, such as a failover. A
	// scrape waits that long to be committed. The default is 15 seconds.
	MaxStall time.Duration
	// Memory limits the memory of scrapes and scrape caches. Optional.
	Memory *memory.Policy
	// Suspects quarantines targets that may have crashed other nodes.
	Suspects *quarantine.Quarantine
	// Mode selects how targets are assigned. Any value other than ShardLeader means ShardSpread,
	// which all nodes use if any live node has it.
	Mode ShardMode
	// DiscoveryInterval is the minimum time between two discovery updates. The default is 5 seconds.
	DiscoveryInterval model.Duration
	HTTPClientOptions []common.HTTPClientOption
	Features          Features
	// SDMetrics holds the service discovery metrics that all discovery managers share.
	SDMetrics       *promdiscovery.SDMetrics
	FeatureRegistry features.Collector // Optional.
	Logger          *slog.Logger
	Registerer      prometheus.Registerer
}

// Features holds the feature flags that affect scrapes.
type Features struct {
	ingest.Features
	Zstd        bool // Whether to ask for zstd, and accept it.
	ZeroSamples bool // Whether Options.Appendable stores start timestamps as samples.
}

// register lists f in /api/v1/features. r may be nil.
func (f Features) register(r features.Collector) {
	if r != nil {
		r.Enable(features.Scrape, "extra_scrape_metrics")
		r.Set(features.Scrape, "start_timestamp_zero_ingestion", f.ZeroSamples)
		r.Set(features.Scrape, "type_and_unit_labels", f.TypeAndUnitLabels)
		r.Set(features.Scrape, "openmetrics2", f.OpenMetrics2)
	}
}

// Scraper discovers all targets, and scrapes those that are assigned to this node. Safe for concurrent
// use.
type Scraper struct {
	cluster           Cluster
	suspects          *quarantine.Quarantine
	logger            *slog.Logger
	mode              ShardMode
	discoveryInterval time.Duration // Minimum time between discovery updates.
	discovery         *discovery.Manager
	pools             *Pools
	poolsMu           sync.Mutex // Held while the jobs or the targets of pools change.

	schedule     schedule
	standing     standingTracker
	reachability reachability

	appendable storage.AppendableV2
	queue      *commitQueue
	runID      uint64 // A random ID that differs between nodes and between restarts.
	records    scrapeRecords
	memory     *scrapeMemory
	turns      *turns

	agreement *rollout.Registry
	configMu  sync.Mutex // Held while jobs are applied. Protects removed, file and loaded.
	removed   removedJobs
	file      *config.Config
	loaded    jobConfigs                 // The jobs of file.
	effective atomic.Pointer[jobConfigs] // The jobs that run. The map is nil before the first configuration.

	peers     *peerClient
	comparer  *discoveryComparer
	inventory atomic.Pointer[inventory]       // Never nil.
	declined  atomic.Pointer[declinedTargets] // Never nil.
	jobsHash  atomic.Value                    // See protocol.ScrapeState.JobsHash.
	started   time.Time
	commits   commitTracker
	maxStall  time.Duration

	targetLimit *targetLimiter
	hasEnder    atomic.Bool // Set by EndRemovedTargets.

	targets prometheus.Gauge
	moves   *prometheus.CounterVec
	panics  prometheus.Counter

	memberFailures prometheus.Counter
	applyFailures  prometheus.Counter

	ctx          context.Context
	cancel       context.CancelFunc
	commitCtx    context.Context
	abort        context.CancelFunc // Cancels commitCtx, which aborts the pending commits.
	running      sync.WaitGroup
	assignState  atomic.Pointer[assign.State] // Never nil. Only runAssignment replaces it.
	wake         chan struct{}                // Signals a change of leadership, configuration or peers' targets.
	newInventory chan struct{}                // Signals a change of inventory.
	stopping     atomic.Bool
	discovered   atomic.Bool // Whether discovery has results that are not applied yet.
	retryPools   atomic.Bool // Asks runAssignment for an update, which starts the missing pools.

	beforeScrape func(job string) // Lets tests delay a scrape. May be nil.
}

// New returns a Scraper. It scrapes nothing until Start and ApplyConfig have been called.
func New(o Options) (*Scraper, error) {
	s := &Scraper{
		cluster: o.Cluster, records: o.Records, suspects: o.Suspects, logger: o.Logger, mode: o.Mode,
		discoveryInterval: time.Duration(o.DiscoveryInterval),
		appendable:        o.Appendable, runID: rand.Uint64(), started: time.Now(),
		memory: newScrapeMemory(o), maxStall: cmp.Or(o.MaxStall, defaultMaxStall),
		turns: newTurns(o.Memory), wake: make(chan struct{}, 1), newInventory: make(chan struct{}, 1),
		removed: removedJobs{registerer: o.Registerer, stoppedAt: map[string]time.Time{}},
	}
	if s.discoveryInterval <= 0 {
		s.discoveryInterval = 5 * time.Second
	}
	dialer := common.WithDialContextFunc(transport.DropAbandoned(new(net.Dialer).DialContext))
	clientOptions := append([]common.HTTPClientOption{dialer}, o.HTTPClientOptions...) // The last dialer wins.
	s.pools = newPools(o.Features, clientOptions, s.memory, o.Logger.With("component", "scrape manager"), o.Registerer)
	s.queue = newCommitQueue(o, s.maxStall, s.memory, &s.commits)
	s.commitCtx, s.abort = context.WithCancel(context.Background())
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.connectPeers(promauto.With(o.Registerer))
	var err error
	s.discovery, err = discovery.NewManager(s.ctx, discovery.Options{Name: "scrape", Logger: o.Logger, Registerer: o.Registerer, SDMetrics: o.SDMetrics},
		promdiscovery.FeatureRegistry(o.FeatureRegistry), LimitDiscoveryResponses())
	if err != nil {
		return nil, err
	}
	o.Features.register(o.FeatureRegistry)
	metrics := promauto.With(o.Registerer)
	s.targetLimit = newTargetLimiter(metrics)
	s.targets = metrics.NewGauge(prometheus.GaugeOpts{
		Name: "deucalion_scrape_targets",
		Help: "Number of targets that this node scrapes.",
	})
	s.moves = metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_scrape_shard_moves_total",
		Help: "Targets that moved to (in) or from (out) this node because the set of scraping nodes changed or a node could not scrape them.",
	}, []string{"direction"})
	s.panics = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_panics_total",
		Help: "Scrapes that failed with a panic, for example because a label was larger than 16 MiB.",
	})
	s.moves.WithLabelValues("in")
	s.moves.WithLabelValues("out")
	return s, nil
}

// connectPeers creates the components that work with other nodes, and publishes their endpoints and
// attributes.
func (s *Scraper) connectPeers(metrics promauto.Factory) {
	s.peers = &peerClient{Cluster: s.cluster, logger: s.logger}
	s.assignState.Store(new(assign.NewState(time.Now())))
	s.comparer = &discoveryComparer{client: s.peers, own: &s.inventory, peers: map[string]*peerTargets{}}
	s.inventory.Store(&inventory{targetList: newTargetList(nil)})
	s.declined.Store(&declinedTargets{})
	s.agreement = s.cluster.Agreement
	s.effective.Store(new(jobConfigs))
	s.standing.startEpoch()
	s.reachability = reachability{failures: map[uint64]*failure{}, jobs: map[string]*failingJob{}}
	s.schedule = schedule{
		Scraper: s, ask: make(chan struct{}, 1), lateScrapes: newLateScrapes(metrics),
		byKey: map[uint64]*scheduledTarget{}, asking: map[*scheduledTarget]bool{},
	}
	s.registerHealth(metrics)
	s.cluster.RPC.HandlePeers(protocol.ScrapeTargetsPath, serveKeys(func() []uint64 { return s.inventory.Load().keys }))
	s.cluster.RPC.HandlePeers(protocol.ScrapeDeclinedPath, serveKeys(func() []uint64 { return s.declined.Load().keys }))
	s.cluster.RPC.HandlePeers(protocol.ScrapeSourcesPath, serveKeys(func() []uint64 { return s.inventory.Load().withheld.sources.keys }))
	protocol.ScrapeTakeoverCall.Handle(s.cluster.RPC, infallible(s.schedule.answer))
	protocol.ScrapeShareCall.Handle(s.cluster.RPC, infallible(s.schedule.share))
	s.cluster.RPC.HandlePeers(protocol.ScrapeRelayPath, s.peers)
	protocol.ScrapingAttr.PublishOptional(s.cluster.Island, func() (value, ok bool) { return true, s.assignState.Load().Offers && !s.stopping.Load() })
	protocol.LocalScrapingAttr.PublishOptional(s.cluster.Island, func() (value, ok bool) { return true, s.assignState.Load().LocalOnly })
	protocol.TargetsHashAttr.PublishOptional(s.cluster.Island, func() (string, bool) {
		inv := s.inventory.Load()
		return inv.hash, inv.sets != nil || s.assignState.Load().Offers
	})
	protocol.ScrapeStateAttr.Publish(s.cluster.Island, s.state)
	protocol.MachineLocalField.Publish(s.cluster.Reporter, s.machineLocalItems)
}

// Pools returns the targets of this node.
func (s *Scraper) Pools() *Pools { return s.pools }

// Start starts service discovery and scraping.
func (s *Scraper) Start() {
	s.running.Go(func() { s.discovery.Run(s.noteDiscovery) })
	s.running.Go(s.schedule.runTakeovers)
	s.running.Go(s.runAssignment)
	s.running.Go(s.followAgreement)
	s.running.Go(s.runComparisons)
	s.every(pulseInterval, s.standing.watch())
	s.every(pulseInterval, s.schedule.reportWaiting)
	s.every(jobCleanupInterval, s.cleanUpJobs)
	if s.mode == ShardLeader {
		s.cluster.WhileLeading(func(context.Context, uint64) { s.wakeUp() })
	}
}

// every calls fn periodically in the background, until the scraper stops.
func (s *Scraper) every(interval time.Duration, fn func()) {
	s.running.Go(func() {
		for timeutil.Sleep(s.ctx, interval); s.ctx.Err() == nil; timeutil.Sleep(s.ctx, timeutil.Until(interval)) {
			fn()
		}
	})
}

// noteDiscovery tells runAssignment that discovery has delivered results.
func (s *Scraper) noteDiscovery() {
	if !s.discovered.Swap(true) {
		s.wakeUp()
	}
}

// wakeUp makes runAssignment check for changes.
func (s *Scraper) wakeUp() { signal(s.wake) }
