// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package scraper scrapes the targets of a cluster with the discovery and scrape packages of Prometheus, each target by one
// node at a time. The targets are spread over the live nodes by rendezvous hashing of their URLs. Every node works that out
// for itself from gossip, and nothing is agreed on.
package scraper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"
	"github.com/prometheus/prometheus/util/logging"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// managerReload is how long the scrape manager may hold back a new division of the targets. The interval that the user
// has asked for bounds how often discovery is followed, see spread.
const managerReload = model.Duration(100 * time.Millisecond)

// Cluster is what a Scraper needs of *cluster.Node, which describes it.
type Cluster interface {
	ID() string
	Leader() (id string, ok bool)
	Ready() error
	Members() []cluster.Member
	MembersChanged() <-chan struct{}
	Machines() (byNode map[string]string, many bool)
	HandlePeers(pattern string, h http.Handler)
	AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
	Tell(name string, value func() any)
	WhileLeading(fn func(ctx context.Context))
}

// Options configure a Scraper.
type Options struct {
	Cluster    Cluster
	Appendable storage.AppendableV2
	// Source has what Appendable wrote.
	Source storage.Queryable
	// Suspects holds back what other nodes may have died of; may be nil.
	Suspects *suspects.Suspects
	// Mode is ShardSpread unless it is ShardLeader. It must be the same on all nodes.
	Mode ShardMode
	// Scrape is what Prometheus's flags and features set. Its DiscoveryReloadInterval is the least time between two
	// updates by discovery (default 5 s); metadata is always appended.
	Scrape scrape.Options
	// SDMetrics are the metrics of the service discoveries, which other discovery managers share.
	SDMetrics  *discovery.SDMetrics
	Features   features.Collector // may be nil
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Scraper scrapes this node's share of the targets: between Prometheus's discovery manager, which finds the same targets
// on all nodes, and its scrape manager stands a filter that lets through what this node owns. Its methods are
// goroutine-safe.
type Scraper struct {
	cluster   Cluster
	suspects  *suspects.Suspects
	logger    *slog.Logger
	mode      ShardMode
	pause     time.Duration // between updates by discovery
	discovery *discovery.Manager
	manager   *scrape.Manager
	out       chan map[string][]*targetgroup.Group // to the scrape manager; the newest alone counts

	options  scrape.Options
	to       abortableAppendable
	source   storage.Queryable
	guarded  atomic.Bool
	pressure pressure
	mine     atomic.Pointer[jobs] // set before the first scrape

	found *findings

	targets prometheus.Gauge
	moves   *prometheus.CounterVec
	panics  prometheus.Counter

	ctx     context.Context
	cancel  context.CancelFunc
	abort   context.CancelFunc // of commits that wait
	running sync.WaitGroup
	leading atomic.Bool
	taking  atomic.Bool   // this node takes part
	wake    chan struct{} // the share may have changed, or the configuration
	leave   chan struct{} // closed by Stop
	left    sync.Once
	configs atomic.Pointer[map[string]*config.ScrapeConfig] // that ApplyConfig has left for spread, nil: none
}

// New makes a Scraper that scrapes nothing before Start and ApplyConfig.
func New(o Options) (*Scraper, error) {
	s := &Scraper{
		cluster: o.Cluster, suspects: o.Suspects, logger: o.Logger, mode: o.Mode, pause: time.Duration(o.Scrape.DiscoveryReloadInterval),
		source: o.Source, out: make(chan map[string][]*targetgroup.Group, 1), wake: make(chan struct{}, 1), leave: make(chan struct{}),
	}
	if s.pause <= 0 {
		s.pause = 5 * time.Second
	}
	s.found = &findings{cluster: o.Cluster, logger: o.Logger}
	o.Cluster.HandlePeers(foundPath, s.found)
	o.Cluster.Tell(attribute, func() any {
		if s.taking.Load() {
			return true
		}
		return nil
	})
	o.Cluster.Tell(foundAttribute, s.found.tellHash)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.discovery = discovery.NewManager(s.ctx, o.Logger.With("component", "discovery manager scrape"), o.Registerer, o.SDMetrics,
		discovery.Name("scrape"), discovery.FeatureRegistry(o.Features), BoundDiscovery())
	if s.discovery == nil {
		return nil, errors.New("discovery manager was not made; the log says why")
	}
	options := o.Scrape
	options.PassMetadataInContext = true // the guard knows the target by it
	options.DiscoveryReloadInterval = managerReload
	options.AppendMetadata = true // /api/v1/metadata comes from the replicated state
	options.FeatureRegistry = o.Features
	// With the same hostname on all nodes, a target that moves keeps its scrape slots.
	if err := prompatch.SetScrapeHostname(&options, "deucalion"); err != nil {
		return nil, err
	}
	s.options = options
	var err error
	s.to.AppendableV2 = o.Appendable
	s.to.observe = s.observe
	s.to.run = rand.Uint64()
	s.to.ctx, s.abort = context.WithCancel(context.Background())
	s.manager, err = scrape.NewManager(&options, o.Logger.With("component", "scrape manager"), logging.NewJSONFileLogger, nil, s.to, o.Registerer)
	if err != nil {
		return nil, fmt.Errorf("scrape manager: %w", err)
	}
	metrics := promauto.With(o.Registerer)
	s.targets = metrics.NewGauge(prometheus.GaugeOpts{Name: "deucalion_scrape_targets", Help: "Targets that this node scrapes."})
	s.moves = metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_scrape_shard_moves_total", Help: "Targets that came to this node from others, or went to them, because the nodes that scrape had changed.",
	}, []string{"direction"})
	s.panics = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_panics_total",
		Help: "Scrapes that failed by a panic: the answer of a target was what Prometheus's packages cannot take, such as a label above 16 MiB.",
	})
	s.pressure = pressure{logger: o.Logger, places: make(chan struct{}, atOnce), reading: map[*attempt]context.CancelCauseFunc{}, large: map[*scrape.Target]bool{}}
	s.pressure.gaveUp = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_given_up_total", Help: "Answers of targets that were not read to their end because this node was short of memory.",
	})
	s.moves.WithLabelValues("in")
	s.moves.WithLabelValues("out")
	return s, nil
}

// Manager is Prometheus's, for what it shows of the targets of this node.
func (s *Scraper) Manager() *scrape.Manager { return s.manager }

// ApplyConfig puts a configuration in force. It waits for the scrapes that it ends, each of which may take its timeout.
func (s *Scraper) ApplyConfig(cfg *config.Config) error {
	cfg, err := s.bounded(cfg)
	if err != nil {
		return err
	}
	found := make(map[string]discovery.Configs, len(cfg.ScrapeConfigs))
	configs := make(map[string]*config.ScrapeConfig, len(cfg.ScrapeConfigs))
	for _, job := range cfg.ScrapeConfigs {
		found[job.JobName] = job.ServiceDiscoveryConfigs
		configs[job.JobName] = job
	}
	// First the scrape manager, which must know a job before its targets.
	err = s.manager.ApplyConfig(cfg)
	s.configs.Store(&configs)
	s.nudge()
	return errors.Join(err, s.discovery.ApplyConfig(found))
}

// Start begins to discover and to scrape.
func (s *Scraper) Start() {
	s.running.Go(func() { _ = s.discovery.Run() }) // ends with the context's error
	s.running.Go(func() { _ = s.manager.Run(s.out) })
	s.running.Go(s.spread)
	s.running.Go(func() { s.pressure.run(s.ctx) })
	s.running.Go(s.takePart)
	s.running.Go(func() { s.found.compare(s.ctx, s.nudge) })
	if s.mode == ShardLeader {
		s.cluster.WhileLeading(s.lead)
	}
}

func (s *Scraper) nudge() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// abortableAppendable lets Stop end commits that wait. The context of a scrape pool does not help here: it ends only when
// nothing is being appended any more.
type abortableAppendable struct {
	storage.AppendableV2
	observe func(*scrape.Target) // Called at the start of each scrape.
	ctx     context.Context
	run     uint64 // differs between the nodes, and between the lives of one
}

func (a abortableAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	if t, ok := scrape.TargetFromContext(ctx); ok {
		a.observe(t)
		return a.of(t)
	}
	return a.AppendableV2.AppenderV2(a.ctx)
}

// of is the appender of one scrape.
func (a abortableAppendable) of(t *scrape.Target) storage.AppenderV2 {
	every, err := model.ParseDuration(t.GetValue(model.ScrapeIntervalLabel))
	if err != nil { // then it is not scraped either
		return a.AppendableV2.AppenderV2(a.ctx)
	}
	return a.AppendableV2.AppenderV2(appender.WithClaim(a.ctx, entry.Claim{Slot: entry.Slot{
		Target: slotOf(t), By: a.run, Every: time.Duration(every).Milliseconds(),
	}}))
}

// slotOf tells the targets apart that are scraped apart, and is the same on nodes of all versions.
func slotOf(t *scrape.Target) uint64 {
	h := xxhash.New()
	write := func(s string) { _, _ = h.WriteString(s + "\xff") } // a hash takes everything
	write(t.URL().String())
	t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
	return h.Sum64() | 1
}
