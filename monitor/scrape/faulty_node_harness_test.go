// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// fakeInterval is the scrape interval in a fakeNodes.
const fakeInterval = 15 * time.Second

// response is how the targets answer a node.
type response string

const (
	metricsPage  response = ""
	unauthorized response = "unauthorized"
	loginPage    response = "login page"
	garbage      response = "garbage"
	refused      response = "refused"
	blackhole    response = "blackhole"
	unavailable  response = "unavailable"
)

// fakeNodes runs three Scrapers in simulated time, with fakes for Raft, storage and the targets.
type fakeNodes struct {
	t         *testing.T
	targets   int
	nodes     []*fakeNode
	network   *testnode.Network
	agreement *testnode.Agreement // Nothing is agreed unless a test calls agree.

	mu       sync.Mutex // Protects the fields below, and the faults of the nodes.
	requests int
	up       map[string][]upSample // By instance.
}

type upSample struct {
	node   string
	labels labels.Labels
	at     time.Time
	value  float64
	slot   entry.ScrapeSlot
	alone  bool // Whether its scrape has no other sample.
}

// fakeNode implements Cluster and the storage interfaces for one node.
type fakeNode struct {
	*Scraper
	*FakePeer
	c *fakeNodes

	clockAhead atomic.Int64 // How far the clock is ahead of the trusted time, in nanoseconds.
	ownMachine atomic.Bool  // Whether the node sees each node on its own machine.
	draining   atomic.Bool  // Whether the shutdown has begun.

	response    response
	commitErr   error
	commitDelay time.Duration
}

// runFakeNodes runs test on a cluster whose nodes have each discovered the given number of targets.
// If that is negative, they have no jobs.
func runFakeNodes(t *testing.T, mode ShardMode, targets int, test func(*fakeNodes)) {
	runFakeNodesInModes(t, [3]ShardMode{mode, mode, mode}, targets, test)
}

func runFakeNodesInModes(t *testing.T, modes [3]ShardMode, targets int, test func(*fakeNodes)) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeNodes{t: t, targets: targets, network: testnode.NewNetwork("n1", "n2", "n3"), up: map[string][]upSample{}}
		c.agreement = testnode.NewAgreement("n1", "n2", "n3")
		for i, peer := range c.network.Peers {
			n := &fakeNode{FakePeer: &FakePeer{Peer: peer, Rollout: c.agreement.Registry(peer.ID())}, c: c}
			registry := prometheus.NewRegistry()
			sd, err := discovery.CreateAndRegisterSDMetrics(registry)
			require.NoError(t, err)
			n.Scraper, err = New(Options{
				Cluster: FakeCluster(n), Appendable: n, StoredLabels: nothingStored, Mode: modes[i], SDMetrics: sd, Logger: slog.New(slog.DiscardHandler), Registerer: registry,
				HTTPClientOptions: []common.HTTPClientOption{common.WithDialContextFunc(n.dial)},
				Suspects:          testnode.NewQuarantine(t),
			})
			require.NoError(t, err)
			n.records = n
			n.hasEnder.Store(true)
			c.nodes = append(c.nodes, n)
		}
		defer func() {
			for _, n := range c.nodes {
				require.NoError(t, n.Stop(context.Background()))
			}
			time.Sleep(time.Minute) // Lets the connections close.
		}()
		for _, n := range c.nodes {
			if n.Start(); targets >= 0 {
				n.configure(targets, "")
			}
		}
		test(c)
	})
}

// ApplyConfig first lets the scrapes of this instant run. Prometheus's scrapePool.reload replaces the
// pointer to a job's configuration while they read it, which the race detector would report.
func (n *fakeNode) ApplyConfig(cfg *config.Config) error {
	synctest.Wait()
	return n.Scraper.ApplyConfig(cfg)
}

func (n *fakeNode) configure(targets int, extra string) {
	require.NoError(n.c.t, n.ApplyConfig(n.config(targets, extra)))
}

// discover changes the result of service discovery without a reload.
func (n *fakeNode) discover(targets int) {
	found := n.config(targets, "").ScrapeConfigs[0].ServiceDiscoveryConfigs[0].(discovery.StaticConfig)
	(*n.effective.Load())["j"].mechanisms[0].Record(found)
}

func (n *fakeNode) config(targets int, extra string) *config.Config {
	addresses := make([]string, targets)
	for i := range addresses {
		addresses[i] = fmt.Sprintf(`"t%d.test:80"`, i)
	}
	cfg, err := config.Load(fmt.Sprintf("scrape_configs: [{job_name: j, scrape_interval: %s, %s static_configs: [{targets: [%s]}]}]",
		fakeInterval, extra, strings.Join(addresses, ",")), slog.New(slog.DiscardHandler))
	require.NoError(n.c.t, err)
	return cfg
}

// locked runs fn while it holds the cluster's lock.
func (c *fakeNodes) locked(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *fakeNodes) respond(r response, nodes ...*fakeNode) {
	c.locked(func() {
		for _, n := range nodes {
			n.response = r
		}
	})
}

// observe lets d pass. It returns the up samples of that period, and the number of requests.
func (c *fakeNodes) observe(d time.Duration) (up map[string][]upSample, requests int) {
	up = map[string][]upSample{}
	before := map[string]int{}
	c.locked(func() {
		c.requests = 0
		for instance, samples := range c.up {
			before[instance] = len(samples)
		}
	})
	time.Sleep(d)
	c.locked(func() {
		requests = c.requests
		for instance, samples := range c.up {
			if len(samples) > before[instance] {
				up[instance] = slices.Clone(samples[before[instance]:])
			}
		}
	})
	return up, requests
}

// requireScraped checks that in the next intervals every target has up == want, without a gap or a
// stale marker. It returns the nodes that scraped, and the requests per target and interval.
func (c *fakeNodes) requireScraped(intervals int, want float64) (nodes []string, load float64) {
	c.t.Helper()
	last := time.Now()
	up, requests := c.observe(time.Duration(intervals) * fakeInterval)
	require.Len(c.t, up, c.targets)
	for instance, samples := range up {
		previous := last
		for _, s := range samples {
			require.Equal(c.t, want, s.value, "%s on %s", instance, s.node)
			require.LessOrEqual(c.t, s.at.Sub(previous), fakeInterval*3/2, instance)
			previous, nodes = s.at, append(nodes, s.node)
		}
		require.LessOrEqual(c.t, time.Since(previous), fakeInterval*3/2, instance)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), float64(requests) / float64(intervals*c.targets)
}

// requireSteady checks that the given nodes scrape every target once per interval, with no other
// requests.
func (c *fakeNodes) requireSteady(want ...string) {
	c.t.Helper()
	nodes, load := c.requireScraped(2, 1)
	require.Equal(c.t, want, nodes)
	require.InDelta(c.t, 1, load, 1e-9)
}

func (n *fakeNode) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	var r response
	n.c.locked(func() { r = n.response; n.c.requests++ })
	if r == refused {
		return nil, errors.New("connection refused")
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		_, err := http.ReadRequest(bufio.NewReader(server))
		if err != nil {
			return
		}
		status, format, body := "200 OK", "text/plain; version=0.0.4", "answer 42\n"
		switch r {
		case blackhole:
			_, _ = io.Copy(io.Discard, server)
			return
		case unauthorized:
			status = "401 Unauthorized"
		case unavailable:
			status = "503 Service Unavailable"
		case loginPage:
			format = "text/html"
		case garbage:
			body = "{{{\n"
		}
		fmt.Fprintf(server, "HTTP/1.1 %s\r\nConnection: close\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s", status, format, len(body), body)
	}()
	return client, ctx.Err()
}

// ReadIndex waits until ctx is done if the node is cut off from the leader.
func (n *fakeNode) ReadIndex(ctx context.Context) (uint64, error) {
	if n.LastReachedLeader().Before(time.Now()) {
		<-ctx.Done()
	}
	return 0, ctx.Err()
}

func (n *fakeNode) WhileLeading(fn func(context.Context, uint64)) {
	if n.ID() == "n1" {
		go fn(n.ctx, 0)
	}
}

func (n *fakeNode) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return &upAppender{node: n, slot: appender.ParamsOf(ctx).Claim.Slot}
}

// upAppender stores only the up samples.
type upAppender struct {
	node     *fakeNode
	samples  []upSample
	appended int
	slot     entry.ScrapeSlot
}

func (a *upAppender) Append(_ storage.SeriesRef, ls labels.Labels, _, t int64, v float64,
	_ *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if ls.Get(model.MetricNameLabel) == "up" {
		a.samples = append(a.samples, upSample{a.node.ID(), ls, time.UnixMilli(t), v, a.slot, false})
	}
	a.appended++
	return storage.SeriesRef(ls.Hash()), nil
}

func (a *upAppender) Rollback() error { return nil }

func (a *upAppender) Commit() (err error) {
	c := a.node.c
	var delay time.Duration
	c.locked(func() { delay = a.node.commitDelay })
	time.Sleep(delay)
	c.locked(func() {
		if err = a.node.commitErr; err == nil {
			for _, s := range a.samples {
				s.alone = a.appended == 1
				stored := c.up[s.labels.Get("instance")]
				c.up[s.labels.Get("instance")] = append(stored, s)
			}
		}
	})
	return err
}

func (n *fakeNode) ScrapedTargets() (slots []entry.ScrapeSlot) {
	n.c.locked(func() {
		for _, samples := range n.c.up {
			last := samples[len(samples)-1]
			last.slot.At = last.at.UnixMilli()
			slots = append(slots, last.slot)
		}
	})
	return slots
}

func (n *fakeNode) ScrapedSince(slot entry.ScrapeSlot) bool {
	return slices.ContainsFunc(n.ScrapedTargets(), func(s entry.ScrapeSlot) bool { return s.Target == slot.Target && s.At >= slot.At })
}

func (*fakeNode) Wait(context.Context, uint64) error { return nil }

// Querier returns the newest sample of up for the selected instance.
func (n *fakeNode) Querier(int64, int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
		var samples []upSample
		i := slices.IndexFunc(ms, func(m *labels.Matcher) bool { return m.Name == "instance" })
		n.c.locked(func() { samples = n.c.up[ms[i].Value] })
		if len(samples) == 0 {
			return storage.EmptySeriesSet()
		}
		last := samples[len(samples)-1]
		series := promql.Series{Metric: last.labels, Floats: []promql.FPoint{{T: last.at.UnixMilli(), F: last.value}}}
		return &oneSeries{SeriesSet: storage.TestSeriesSet(promql.NewStorageSeries(series))}
	}}, nil
}

type oneSeries struct {
	storage.SeriesSet
	calls int
}

func (s *oneSeries) Next() bool {
	s.calls++
	return s.calls == 1
}
