// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promscrape "github.com/prometheus/prometheus/scrape"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/server/shutdown"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// storageFlags configure the retention and the object storage of a node.
type storageFlags struct {
	bucket          *flakyBucket  // nil if there is no object storage
	retention       time.Duration // local retention; 0 keeps everything
	retentionSize   int64         // local size limit; 0 is none
	bucketRetention time.Duration // bucket retention; 0 keeps everything
	name            string        // value of the external label "cluster"; "" stands for "sim"
	region          string        // value of the external label "region"; "" omits it
	unlabeled       bool          // whether the node has no external labels
}

func (f storageFlags) externalLabels() labels.Labels {
	if f.unlabeled {
		return labels.EmptyLabels()
	}
	return labels.FromStrings("cluster", cmp.Or(f.name, "sim"), "region", f.region).WithoutEmpty()
}

// cacheBytes is smaller than the block indexes of a run, so that the bucket cache has to evict
// pages.
const cacheBytes = 1 << 20

// process is one incarnation of a node, from its start until it is stopped or killed.
type process struct {
	m           *machine
	host        *simnet.Host
	dir         string
	incarnation int
	storageFlags

	fsm      *fsm.FSM
	cluster  *cluster.Node
	imports  *imports.Importer
	digests  *consistency.Comparer
	island   *island.Island
	suspects *quarantine.Quarantine
	longTerm *server.LongTerm
	scrapes  *scrape.Scraper
	rules    *rules.Ruler
	shutdown shutdown.Stack
	registry *prometheus.Registry
	fatal    atomic.Pointer[error]

	apiOnce sync.Once // sets the next two fields; see api
	handler http.Handler
	budget  *readbudget.Budget

	configUsers  []func(*config.Config) error // the components that apply a configuration, in order
	bucketDenied atomic.Bool                  // whether all requests to the object storage fail

	mu     sync.Mutex // protects closed
	closed bool
	users  sync.WaitGroup
}

// start builds the node with the constructors that package server uses, in the same order. The
// package comment lists the components that are left out.
func (p *process) start(logger *slog.Logger) error {
	env := server.Env{Dir: p.dir, Logger: logger, Registerer: p.registry, FormatLevel: p.m.formatLevel, Shutdown: &p.shutdown}
	if err := server.LockDataDir(env); err != nil {
		return err
	}
	activity := server.OpenActivity(env)
	opts := p.options()
	state, err := server.OpenState(env, opts.storage, false)
	if err != nil {
		return err
	}
	env.Shutdown.DeferFunc(p.drainUsers)
	repl, err := server.StartReplication(env, state, opts.replication)
	if err != nil {
		return err
	}
	p.fsm, p.cluster, p.imports, p.digests = repl.FSM, repl.Cluster, repl.Imports, repl.Digests
	p.island = repl.Island
	p.suspects = server.StartQuarantine(env, p.cluster, activity)

	if p.longTerm, err = server.OpenLongTerm(env, repl, opts.longTerm); err != nil {
		return err
	}
	if err := p.startMonitoring(env, repl); err != nil {
		return err
	}
	if err := p.longTerm.StartUploads(env); err != nil {
		return err
	}
	shipper, err := server.StartRemoteWrite(env, repl, remote.ShipperOptions{Transport: p.transport()})
	if err != nil {
		return err
	}
	p.configUsers = append(p.configUsers, shipper.ApplyConfig)
	if err := p.loadConfig(); err != nil {
		return err
	}
	activity.WatchStartup(env, p.cluster, func() {})
	env.Shutdown.DeferFunc(p.cluster.StopServing)
	return nil
}

// nodeOptions configure the components of a process.
type nodeOptions struct {
	storage     storage.Options
	replication server.ReplicationOptions
	longTerm    server.LongTermOptions
}

func (p *process) options() nodeOptions {
	o := nodeOptions{
		storage: storage.Options{FreezeSamples: 2000},
		replication: server.ReplicationOptions{
			Cluster: p.clusterConfig(), DigestInterval: 5 * time.Minute,
			IslandAfter: islandAfter, IslandChanged: func(string) {}, RetentionPolicy: p.retentionPolicy,
		},
		longTerm: server.LongTermOptions{CacheBytes: cacheBytes, FileLabels: p.externalLabels},
	}
	if p.bucket != nil {
		o.longTerm.OpenBucket = func() (objstore.Bucket, error) { return bucketClient{p.bucket, &p.bucketDenied}, nil }
	}
	if edit := p.m.w.editOptions; edit != nil {
		edit(p, &o)
	}
	return o
}

// clusterConfig connects the node to the simulated network, disk and clock of its machine. The
// small sizes make snapshots and log truncation frequent.
func (p *process) clusterConfig() cluster.Config {
	m := p.m
	return cluster.Config{
		NodeID: m.id, ListenAddress: m.address(), Peers: m.w.peers(), BootstrapExpect: m.bootstrapExpect,
		Credentials:     transport.InsecureCredentials,
		LogSegmentBytes: 64 << 10, SnapshotEntries: 400, TrailingLogBytes: 1, MinFree: minFree,
		Now:     func() time.Time { return time.Now().Add(time.Duration(m.clockSkew.Load())) },
		OnFatal: func(err error) { p.fatal.CompareAndSwap(nil, &err) },
		Settings: func() entry.Settings {
			s := entry.Settings{ExternalLabels: p.externalLabels()}
			if p.bucket != nil {
				s.Bucket, s.BucketRetention = true, p.retentionPolicy().Extend(p.bucketRetention)
			}
			return s
		},
		Retention: p.retentionVote,
		Hooks: cluster.Hooks{
			Network: p.host, LogFiles: m.disk, CommitTimeout: 100 * time.Millisecond,
			BeforeWrite: m.awaitDisk,
			Room: func(string) (free, total int64, err error) {
				short := m.freeBytes.Load()
				if short != nil {
					return *short, 1 << 30, nil
				}
				return 1 << 29, 1 << 30, nil
			},
		},
	}
}

func (p *process) retentionPolicy() expiry.Policy {
	if policy := p.m.policy.Load(); policy != nil {
		return *policy
	}
	return nil
}

// retentionVote combines the retention time with the policy file, as package server does.
func (p *process) retentionVote() settings.Retention {
	vote := settings.Retention{Time: p.retention, Size: p.retentionSize}
	if policy := p.m.policy.Load(); policy != nil {
		if vote.Policy = expiry.Name(policy.Hash()); p.bucket == nil {
			vote.Time = policy.Extend(vote.Time)
		}
	}
	return vote
}

// startMonitoring starts scraping, rules and island mode on the simulated network.
func (p *process) startMonitoring(env server.Env, repl *server.Replication) error {
	sd, err := discovery.CreateAndRegisterSDMetrics(p.registry)
	if err != nil {
		return err
	}
	scrapes, err := server.StartScraper(env, repl, p.suspects, scrape.Options{
		Appendable: delayedAppendable{repl.Island, int64(3 * p.incarnation % 10)}, SDMetrics: sd, Mode: p.m.w.shardMode,
		Scrape: promscrape.Options{HTTPClientOptions: []commonconfig.HTTPClientOption{commonconfig.WithDialContextFunc(transport.DropAbandoned(p.dial))}},
	})
	if err != nil {
		return err
	}
	repl.DeferLeadershipTransfer(env)
	parse := parser.NewParser(parser.Options{})
	rules, err := server.StartRuler(env, repl, p.suspects, server.StartMigration(env, repl), rules.Options{
		Source: p.longTerm.Queryable, Gaps: p.longTerm.Gaps, LookbackDelta: lookbackDelta, Parser: parse, SDMetrics: sd,
		Engine:          newEngine(parse),
		OutageTolerance: time.Hour, ForGracePeriod: 10 * time.Minute, ResendDelay: resendDelay,
		QueueCapacity: 1000, MaxBatchSize: 100, Drain: true, Transport: p.transport(),
	})
	if err != nil {
		return err
	}
	p.scrapes, p.rules = scrapes, rules
	repl.EnableIsland(env)
	p.configUsers = append(p.configUsers, scrapes.ApplyConfig, func(c *config.Config) error {
		apply, err := rules.PrepareConfig(c, &url.URL{Scheme: "http", Host: "deucalion"})
		if err != nil {
			return err
		}
		return apply(c)
	})
	return nil
}

func newEngine(parse parser.Parser) *promql.Engine {
	return promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: lookbackDelta, Parser: parse})
}

func (p *process) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return p.host.Dial(ctx, address)
}

// transport returns an HTTP transport on the simulated network.
func (p *process) transport() http.RoundTripper {
	return &http.Transport{DialContext: p.dial, DisableKeepAlives: true}
}

// loadConfig applies the configuration of the machine, at startup or as a reload.
func (p *process) loadConfig() error {
	conf, err := config.Load(p.m.w.config, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if edit := p.m.w.editConfig; edit != nil {
		edit(p.m, conf)
	}
	if f := p.m.w.fleet; f != nil {
		f.addTo(conf)
	}
	defer p.cluster.Settings.Agreement().Hold()()
	for _, apply := range p.configUsers {
		err = errors.Join(err, apply(conf))
	}
	return err
}

// drainUsers rejects new calls of machine.use, waits for the running ones, and closes the API.
func (p *process) drainUsers() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.users.Wait()
	if p.budget != nil {
		_ = p.budget.Close() // It never fails.
	}
}

func (p *process) enter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.users.Add(1)
	}
	return !p.closed
}

// metric returns the sum of a counter or gauge over all of its series.
func (p *process) metric(name string) (sum float64) {
	for _, m := range p.series(name) {
		sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
	}
	return sum
}

// series returns the series of one of the node's own metrics.
func (p *process) series(name string) []*dto.Metric {
	families, err := p.registry.Gather()
	if err != nil {
		p.m.w.Error(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()
		}
	}
	return nil
}

// delayedAppendable adds a few milliseconds to the timestamps of scrapes. Scrapes start slightly
// late on real machines, whereas in simulated time all nodes would use exactly the same timestamps.
type delayedAppendable struct {
	promstorage.AppendableV2
	millis int64
}

func (d delayedAppendable) AppenderV2(ctx context.Context) promstorage.AppenderV2 {
	return delayedAppender{d.AppendableV2.AppenderV2(ctx), d.millis}
}

type delayedAppender struct {
	promstorage.AppenderV2
	millis int64
}

func (d delayedAppender) Append(
	ref promstorage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o promstorage.AppendV2Options,
) (promstorage.SeriesRef, error) {
	return d.AppenderV2.Append(ref, ls, st, t+d.millis, v, h, fh, o)
}
