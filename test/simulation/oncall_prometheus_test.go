// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// stockServer is a Prometheus with default flags, built from its own scrape manager, remote-write
// handler, rules manager, engine and TSDB. A restart replaces the managers, so only ALERTS_FOR_STATE
// restores alerts. The TSDB stays open, as if the WAL were replayed instantly and without loss.
//
// It scrapes and evaluates at the same times as the cluster, so that only faults cause differences.
type stockServer struct {
	w      *world
	host   *simnet.Host
	pager  *onCallPager
	db     *tsdb.DB
	writes http.Handler
	// latency is the time to reach the pager. It decides which replica wins if the two disagree.
	latency time.Duration

	running  atomic.Bool
	scrapes  *scrape.Manager
	targets  chan map[string][]*targetgroup.Group
	rules    *rules.Manager
	managers sync.WaitGroup
}

func startStockServer(w *world, number int, pager *onCallPager) *stockServer {
	ip := fmt.Sprintf("10.0.8.%d", number)
	options := tsdb.DefaultOptions()
	options.WALSegmentSize = -1
	db, err := tsdb.Open(filepath.Join(w.dir, ip), nil, nil, options, nil)
	require.NoError(w, err)
	s := &stockServer{
		w: w, host: w.net.Host(ip, ip), pager: pager, db: db, latency: upTo(w.rng(23, number), time.Millisecond),
		writes: remote.NewWriteHandler(w.logger, nil, db, remoteapi.MessageTypes{remoteapi.WriteV1MessageType}, false, false),
	}
	s.start()
	return s
}

func (s *stockServer) start() {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return s.host.Dial(ctx, address) }
	options := &scrape.Options{HTTPClientOptions: []commonconfig.HTTPClientOption{commonconfig.WithDialContextFunc(dial)}}
	testnode.ShareScrapeOffsets(options)
	scrapes, err := scrape.NewManager(options, nil, nil, nil, s.db, prometheus.NewRegistry())
	require.NoError(s.w, err)
	s.scrapes, s.targets = scrapes, make(chan map[string][]*targetgroup.Group)
	s.rules = rules.NewManager(&rules.ManagerOptions{
		AppendableV2: s.db, Queryable: s.db, QueryFunc: rules.EngineQueryFunc(newEngine(parser.NewParser(parser.Options{})), s.db),
		ExternalURL: apiURL, NotifyFunc: rules.SendAlerts(s, ""),
		OutageTolerance: time.Hour, ForGracePeriod: 10 * time.Minute, ResendDelay: resendDelay,
	})
	s.managers.Go(func() { assert.NoError(s.w, s.scrapes.Run(s.targets)) })
	s.managers.Go(s.rules.Run)
	s.loadConfig()
	s.running.Store(true)
}

func (s *stockServer) loadConfig() {
	c, err := config.Load(s.w.config, slog.New(slog.DiscardHandler))
	require.NoError(s.w, err)
	require.NoError(s.w, s.scrapes.ApplyConfig(c))
	targets := map[string][]*targetgroup.Group{}
	for _, job := range c.ScrapeConfigs {
		targets[job.JobName] = job.ServiceDiscoveryConfigs[0].(discovery.StaticConfig)
	}
	s.targets <- targets
	global := c.GlobalConfig
	require.NoError(s.w, s.rules.Update(time.Duration(global.EvaluationInterval), c.RuleFiles, global.ExternalLabels, "", nil))
}

// stop also stands for a crash, because Prometheus neither ends series nor resolves alerts at shutdown.
func (s *stockServer) stop() {
	if s.running.Swap(false) {
		s.rules.Stop()
		s.scrapes.Stop()
		s.managers.Wait()
	}
}

func (s *stockServer) close() {
	s.stop()
	assert.NoError(s.w, s.db.Close())
}

func (s *stockServer) push(ctx context.Context, body []byte) int {
	if !s.running.Load() {
		return http.StatusServiceUnavailable
	}
	response, request := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/", bytes.NewReader(body))
	request.Header = pushHeader()
	s.writes.ServeHTTP(response, request)
	return response.Code
}

// Send implements rules.Sender.
func (s *stockServer) Send(alerts ...*notifier.Alert) {
	time.AfterFunc(s.latency, func() { s.pager.receive(alerts) })
}

// newEngine returns the query engine of a stock Prometheus.
func newEngine(parse parser.Parser) *promql.Engine {
	return promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: lookbackDelta, Parser: parse})
}
