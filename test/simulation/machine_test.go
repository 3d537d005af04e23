// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/scrape"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/simdisk"
	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
	"github.com/deucaliondb/deucalion/internal/util/active"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/ruler"
	"github.com/deucaliondb/deucalion/monitor/scraper"
	"github.com/deucaliondb/deucalion/storage"
)

var errDown = errors.New("the machine is down")

// machine is a computer on which a node lives, dies, and lives again.
type machine struct {
	w      *world
	ip     string
	expect int

	id    string // of the node; another one when the machine was replaced
	dir   string // data of the present life, or of the next
	disk  *simdisk.Disk
	lives int
	odd   *storageFlags // replaces those of the world at the next start

	ahead atomic.Int64 // how many nanoseconds its clock is ahead
	lag   atomic.Int64 // how long a write to its log takes
	full  atomic.Bool  // its disk

	running atomic.Pointer[process] // nil: down
}

// process is one life of a node: all that "deucalion" runs but for its HTTP port.
type process struct {
	m    *machine
	host *simnet.Host
	dir  string
	life int
	storageFlags

	fsm      *fsm.FSM
	cluster  *cluster.Node
	imports  *imports.Importer
	digests  *digest.Comparer
	island   *island.Island
	active   *active.File
	suspects *suspects.Suspects
	scraper  *scraper.Scraper
	ruler    *ruler.Ruler
	registry *prometheus.Registry
	fatal    atomic.Pointer[error]
	dead     atomic.Bool
	history  // of worlds with an object storage

	mu    sync.Mutex // protects ended
	ended bool
	users sync.WaitGroup
}

func (m *machine) address() string { return m.ip + ":9190" }

// use lets f use the running process, which does not close its state meanwhile.
func (m *machine) use(f func(p *process) error) error {
	p := m.running.Load()
	if p == nil || !p.enter() {
		return errDown
	}
	defer p.users.Done()
	return f(p)
}

func (p *process) enter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.users.Add(1)
	}
	return !p.ended
}

// start begins a life on what is in m.dir.
func (m *machine) start() {
	m.w.Helper()
	m.lives++
	m.disk = simdisk.New()
	p := &process{m: m, dir: m.dir, life: m.lives, registry: prometheus.NewRegistry(), host: m.w.net.Host(m.id, m.ip)}
	p.storageFlags = *cmp.Or(m.odd, &m.w.storageFlags)
	if err := p.start(m.w.logger.With("node", m.id, "life", m.lives)); err != nil {
		m.w.Fatalf("life %d of %s does not begin: %v", m.lives, m.id, err)
	}
	m.running.Store(p)
}

func (p *process) start(logger *slog.Logger) error {
	m := p.m
	store, err := snapshots.Open(p.dir, logger)
	if err != nil {
		return err
	}
	p.fsm, err = fsm.Open(fsm.Options{
		Dir: p.dir, Logger: logger, Registerer: p.registry, Storage: storage.Options{FreezeSamples: 2000},
	}, "")
	if err != nil {
		return err
	}
	if err := store.Restore(p.fsm); err != nil {
		return err
	}
	p.cluster, err = cluster.Open(cluster.Config{
		Dir: p.dir, NodeID: m.id, ListenAddress: m.address(), Peers: m.w.peers(), BootstrapExpect: m.expect,
		LogSegmentBytes: 64 << 10, SnapshotEntries: 400, TrailingLogBytes: 1, MinFree: 1 << 20,
		Now:    func() time.Time { return time.Now().Add(time.Duration(m.ahead.Load())) },
		Logger: logger, Registerer: p.registry, OnFatal: func(err error) { p.fatal.CompareAndSwap(nil, &err) },
		Settings:  func() entry.Settings { return entry.Settings{Bucket: p.cloud != nil} },
		Retention: func() cluster.Retention { return cluster.Retention{Time: p.keeps} },
		Hooks: cluster.Hooks{
			Network: p.host, LogFiles: m.disk, CommitTimeout: 100 * time.Millisecond,
			BeforeWrite: func() { time.Sleep(500*time.Microsecond + time.Duration(m.lag.Load())) },
			Room: func(string) (free, total int64, err error) {
				if m.full.Load() {
					return 1000, 1 << 30, nil
				}
				return 1 << 29, 1 << 30, nil
			},
		},
	}, p.fsm, store)
	if err != nil {
		return err
	}
	p.imports, err = imports.New(p.dir, p.cluster, p.fsm, logger, p.registry)
	if err != nil {
		return err
	}
	p.digests = digest.New(digest.Options{Cluster: p.cluster, FSM: p.fsm, Interval: 5 * time.Minute, Logger: logger, Registerer: p.registry})
	retention.Keep(p.cluster, p.fsm, func() (time.Duration, int64) { return p.keeps, 0 }, p.notShipped, logger, p.registry)
	if err := p.cluster.Start(); err != nil {
		return err
	}
	var last *active.End
	if p.active, last, err = active.Open(filepath.Join(p.dir, "work.active")); err != nil {
		return err
	}
	p.suspects = suspects.New(suspects.Options{Cluster: p.cluster, Dir: p.dir, File: p.active, Last: last, Logger: logger, Registerer: p.registry})
	p.suspects.Start()
	appendable := appender.New(appender.Options{FSM: p.fsm, Proposer: p.cluster, Clock: p.cluster, Logger: logger, Registerer: p.registry})
	p.island = island.New(island.Options{
		Dir: p.dir, After: islandAfter, Cluster: p.cluster, FSM: p.fsm, Imports: p.imports, Appendable: appendable,
		Changed: func(string) {}, Logger: logger, Registerer: p.registry,
	})
	if m.w.cloud != nil {
		if err := p.openHistory(appendable, logger); err != nil {
			return err
		}
	}
	return p.monitor(logger)
}

// late is a node whose scrapes begin some milliseconds late, as they do on real machines: here they would all have the same time.
type late struct {
	promstorage.AppendableV2
	by int64
}

type lateAppender struct {
	promstorage.AppenderV2
	by int64
}

func (l late) AppenderV2(ctx context.Context) promstorage.AppenderV2 {
	return lateAppender{l.AppendableV2.AppenderV2(ctx), l.by}
}

func (l lateAppender) Append(ref promstorage.SeriesRef, ls labels.Labels, st, t int64, v float64, h *histogram.Histogram, fh *histogram.FloatHistogram, o promstorage.AppendV2Options) (promstorage.SeriesRef, error) {
	return l.AppenderV2.Append(ref, ls, st, t+l.by, v, h, fh, o)
}

// monitor starts scraping and rules.
func (p *process) monitor(logger *slog.Logger) error {
	sd, err := discovery.CreateAndRegisterSDMetrics(p.registry)
	if err != nil {
		return err
	}
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return p.host.Dial(ctx, address) }
	p.scraper, err = scraper.New(scraper.Options{
		Cluster: p.island.Scraping(), Appendable: late{p.island, int64(3 * p.life % 10)}, Source: p.island.Source(), Suspects: p.suspects, SDMetrics: sd, Logger: logger, Registerer: p.registry,
		Scrape: scrape.Options{HTTPClientOptions: []commonconfig.HTTPClientOption{commonconfig.WithDialContextFunc(dial)}},
	})
	if err != nil {
		return err
	}
	parse := parser.NewParser(parser.Options{})
	ruling := p.island.Ruling(func(context.Context) {})
	p.ruler, err = ruler.New(ruler.Options{
		Cluster: ruling, Appendable: p.island, State: ruling, Source: p.island.Source(), Suspects: p.suspects, Parser: parse,
		Engine:          promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: 5 * time.Minute, Parser: parse}),
		OutageTolerance: time.Hour, ForGracePeriod: 10 * time.Minute, ResendDelay: time.Minute,
		QueueCapacity: 1000, MaxBatchSize: 100, Drain: true, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true},
		SDMetrics: sd, Logger: logger, Registerer: p.registry,
	})
	if err != nil {
		return err
	}
	conf, err := config.Load(p.m.w.config, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	p.scraper.Start()
	p.island.Start()
	return errors.Join(p.scraper.ApplyConfig(conf), p.ruler.ApplyConfig(conf, &url.URL{Scheme: "http", Host: "deucalion"}))
}

// end stops the process in the order of cmd/deucalion, as far as ctx allows.
func (p *process) end(ctx context.Context) error {
	err := p.island.Stop()
	p.ruler.Stop(ctx)
	p.cluster.HandOver(ctx)
	err = errors.Join(err, p.scraper.Stop(ctx), p.suspects.Stop(), p.cluster.Shutdown(ctx), p.active.Close())
	p.mu.Lock()
	p.ended = true
	p.mu.Unlock()
	p.users.Wait()
	return errors.Join(err, p.closeHistory(), p.fsm.Close())
}

// stop ends the process as a signal does.
func (m *machine) stop() {
	p := m.running.Swap(nil)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := p.end(ctx); err != nil && p.fatal.Load() == nil {
		m.w.Errorf("stop of %s: %v", m.id, err)
	}
	p.host.Kill()
}

// kill ends the process between two of its steps. With power lost its log has only what was synced.
func (m *machine) kill(power bool) {
	p := m.running.Swap(nil)
	p.dead.Store(true)
	if power {
		m.disk.Fail()
	}
	synctest.Wait() // nobody is inside a system call
	next := filepath.Join(m.w.dir, fmt.Sprintf("%s-%d", m.id, m.lives+1))
	err := os.CopyFS(next, os.DirFS(p.dir))
	if power {
		_, lost := m.disk.Lose(p.dir, next)
		err = errors.Join(err, lost)
	}
	if err != nil {
		m.w.Fatalf("copy what %s leaves: %v", m.id, err)
	}
	m.dir = next
	p.host.Kill()
	// The dead process goes on without network, on files that nobody reads, until it has noticed.
	m.w.dead.Go(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = p.end(ctx)
		if err := os.RemoveAll(p.dir); err != nil {
			m.w.Error(err)
		}
	})
}

// takeFatal returns why the process wants to be started anew, nil if it does not.
func (m *machine) takeFatal() error {
	if p := m.running.Load(); p != nil {
		if err := p.fatal.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// fatalIsKnown: the watchdogs end a process in states that only a restart leaves.
func (w *world) fatalIsKnown(err error) bool {
	return strings.Contains(err.Error(), "raft#696") || w.back && errors.Is(err, fsm.ErrOtherLog)
}

// metric is the sum over all labels of a counter or a gauge.
func (p *process) metric(name string) (sum float64) {
	families, err := p.registry.Gather()
	if err != nil {
		p.m.w.Error(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}
