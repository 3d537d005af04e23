// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/storage"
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
	hasPolicyFile bool

	server   *server.Server
	registry *prometheus.Registry
	fsm      *fsm.FSM
	cluster  *cluster.Node
	imports  *imports.Importer
	digests  *consistency.Comparer
	island   *island.Island
	suspects *quarantine.Quarantine
	longTerm *server.LongTerm
	scrapes  *scrape.Scraper
	rules    *rules.Ruler
	handler  http.Handler

	fatal        atomic.Pointer[error]
	stopWaiting  func()      // ends server.Wait, as a signal does
	bucketDenied atomic.Bool // whether all requests to the object storage fail

	mu     sync.Mutex // protects closed
	closed bool
	users  sync.WaitGroup
}

// start writes the files of the node, and starts the server as the deucalion command does.
func (p *process) start(logger *slog.Logger) (err error) {
	p.writeFiles()
	p.server, err = server.New(p.serverConfig(logger))
	if err != nil {
		return err
	}
	if err := p.server.Start(); err != nil {
		return err
	}
	c := p.server.Components()
	p.fsm, p.cluster, p.imports, p.digests = c.FSM, c.Cluster, c.Imports, c.Digests
	p.island, p.suspects, p.longTerm = c.Island, c.Quarantine, c.LongTerm
	p.scrapes, p.rules, p.handler = c.Scraper, c.Ruler, c.Handler

	ctx, cancel := context.WithCancel(context.Background())
	var waiting sync.WaitGroup
	waiting.Go(func() { p.awaitFatal(ctx) })
	p.stopWaiting = func() {
		cancel()
		waiting.Wait()
	}
	return nil
}

// awaitFatal records a fatal error of the server, unless ctx is done first.
func (p *process) awaitFatal(ctx context.Context) {
	err := p.server.Wait(ctx)
	if err == nil {
		return
	}
	p.fatal.Store(&err)
	if p.m.w.exitOnFatal {
		p.host.Kill()
	}
}

// serverConfig returns the defaults of the flags, adapted to the machine and the scenario.
func (p *process) serverConfig(logger *slog.Logger) server.Config {
	c := server.DefaultConfig()
	c.DataDir, c.File.Path = p.dir, p.configPath()
	c.Logger, c.Registry = logger, p.registry
	c.Web.ListenAddresses, c.Web.ExternalURL = []string{p.m.httpAddress()}, apiURL.String()
	c.Web.API.Write.EnableRemoteWrite, c.Web.API.Admin.Enable = true, true
	c.Web.API.RuleGroups.Enable, c.Web.API.Lifecycle.Enable = true, true
	c.Web.API.Site.Documented = []string{"/format_query"} // Generating the OpenAPI document slows down each start.
	c.Storage.Options, c.Storage.MaxSeries = storage.Options{FreezeSamples: 2000}, 0
	isDefault := p.retention == imports.DefaultRetention && p.retentionSize == 0
	if !isDefault { // Imports treat a chosen retention differently.
		c.Storage.RetentionTime, c.Storage.RetentionSize = p.retention, p.retentionSize
	}
	if p.hasPolicyFile {
		c.Storage.RetentionPolicyFile = p.policyPath()
	}
	if p.bucket != nil {
		c.LongTerm = server.LongTermConfig{ConfigFile: "bucket.yml", CacheBytes: cacheBytes, Retention: p.bucketRetention}
	}
	c.Cluster = server.ClusterConfig{Node: p.clusterConfig(), DigestInterval: 5 * time.Minute, IslandAfter: islandAfter}

	c.Scrape.Mode = cmp.Or(p.m.w.shardMode, c.Scrape.Mode)
	c.Scrape.HTTPClientOptions = []commonconfig.HTTPClientOption{commonconfig.WithDialContextFunc(transport.DropAbandoned(p.dial))}
	c.Rules.ResendDelay = resendDelay
	c.Rules.Transport, c.RemoteWrite.Transport = p.transport(), p.transport()
	c.Hooks = server.Hooks{
		Listen: p.host.Listen, FormatLevel: p.m.formatLevel, BeforeClose: p.drainUsers,
		OpenBucket: func() (objstore.Bucket, error) { return bucketClient{p.bucket, &p.bucketDenied}, nil },
		WrapScrapes: func(next promstorage.AppendableV2) promstorage.AppendableV2 {
			return delayedAppendable{next, int64(3 * p.incarnation % 10)}
		},
	}
	if p.m.w.editOptions != nil {
		p.m.w.editOptions(p, &c)
	}
	return c
}

// clusterConfig connects the node to the simulated network, disk and clock of its machine. The
// small sizes make snapshots and log truncation frequent.
func (p *process) clusterConfig() cluster.Config {
	m := p.m
	return cluster.Config{
		NodeID: m.id, ListenAddress: m.address(), Peers: m.w.peers(), BootstrapExpect: m.bootstrapExpect,
		Credentials:     transport.InsecureCredentials,
		LogSegmentBytes: 64 << 10, SnapshotEntries: 400, TrailingLogBytes: 1, MinFree: minFree,
		Now:            func() time.Time { return time.Now().Add(time.Duration(m.clockSkew.Load())) },
		QuotaExhausted: func() bool { return false },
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

func (p *process) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return p.host.Dial(ctx, address)
}

// transport returns an HTTP transport on the simulated network.
func (p *process) transport() http.RoundTripper {
	return &http.Transport{DialContext: p.dial, DisableKeepAlives: true}
}

// drainUsers rejects new calls of machine.use, and waits for the running ones.
func (p *process) drainUsers() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.users.Wait()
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
