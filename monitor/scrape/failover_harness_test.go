// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// failoverCluster runs three scrapers in a synctest bubble. They share one state machine, and reach
// their targets without a network. The leader is n1.
type failoverCluster struct {
	*testnode.Solo
	t            *testing.T
	network      *testnode.Network
	nodes        []*failoverNode
	latency      atomic.Int64 // How long a target takes to respond, in nanoseconds.
	requests     atomic.Int64
	stalledUntil atomic.Int64 // When commits resume, in Unix nanoseconds.
}

type failoverNode struct {
	*singleNode
	cluster *failoverCluster
	crashed atomic.Bool // Whether the node's requests and commits are lost.
}

// AskPeer fails, so that only the member list moves targets.
func (*failoverNode) AskPeer(context.Context, string, string, string, http.Header, io.Reader) (*http.Response, error) {
	return nil, cluster.ErrStopped
}

func (n *failoverNode) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	if n.crashed.Load() {
		return fsm.Result{}, cluster.ErrStopped
	}
	timeutil.Sleep(ctx, time.Until(time.Unix(0, n.cluster.stalledUntil.Load())))
	if ctx.Err() != nil {
		return fsm.Result{}, ctx.Err()
	}
	return n.Solo.ProposeWith(ctx, data, mode)
}

// dial connects to a target. Each response has one series that no other response has.
func (n *failoverNode) dial(context.Context, string, string) (net.Conn, error) {
	if n.crashed.Load() {
		return nil, cluster.ErrStopped
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		if _, err := http.ReadRequest(bufio.NewReader(server)); err != nil {
			return
		}
		w := httptest.NewRecorder()
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprintf(w, "requested_ms %d\nonce{request=\"%d\"} 1\nunwanted 1\n", time.Now().UnixMilli(), n.cluster.requests.Add(1))
		time.Sleep(time.Duration(n.cluster.latency.Load()))
		_ = w.Result().Write(server) // Fails if the scrape was canceled.
	}()
	return client, nil
}

func startFailoverCluster(t *testing.T, latency time.Duration, yaml string) *failoverCluster {
	c := &failoverCluster{Solo: testnode.NewSolo(t), t: t, network: testnode.NewNetwork("n1", "n2", "n3")}
	c.latency.Store(int64(latency))
	_, err := c.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	for _, peer := range c.network.Peers {
		n := &failoverNode{cluster: c, singleNode: &singleNode{Solo: c.Solo, FakePeer: scrape.NewFakePeer(peer), registry: prometheus.NewRegistry()}}
		sd, err := discovery.CreateAndRegisterSDMetrics(n.registry)
		require.NoError(t, err)
		n.Scraper, err = scrape.New(scrape.Options{
			Cluster: scrape.FakeCluster(n), Records: c.FSM, SDMetrics: sd, Logger: slog.New(slog.DiscardHandler), Registerer: n.registry,
			StoredLabels:      c.FSM.StoredLabels,
			Appendable:        appender.New(appender.Options{FSM: c.FSM, Clock: testnode.Lone("n1"), Proposer: n, Timeout: 15 * time.Second, Registerer: n.registry}),
			HTTPClientOptions: []common.HTTPClientOption{common.WithDialContextFunc(n.dial)},
			Suspects:          testnode.NewQuarantine(t),
		})
		require.NoError(t, err)
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		n.Start()
	}
	// Let the nodes see each other first. Otherwise one of them may briefly scrape other targets.
	time.Sleep(time.Second)
	c.configure(yaml)
	t.Cleanup(func() {
		c.removeLatency()
		var stopped sync.WaitGroup
		for _, n := range c.nodes {
			stopped.Go(func() { _ = n.Stop(context.Background()) })
		}
		stopped.Wait()
		time.Sleep(time.Minute) // Let the connections close.
	})
	time.Sleep(time.Minute - time.Second)
	return c
}

// removeLatency makes the targets respond immediately. It returns when the slow responses have ended.
func (c *failoverCluster) removeLatency() { time.Sleep(time.Duration(c.latency.Swap(0))) }

func (c *failoverCluster) configure(yaml string) {
	for _, n := range c.nodes {
		cfg, err := config.Load(yaml, slog.New(slog.DiscardHandler))
		require.NoError(c.t, err)
		synctest.Wait() // See fakeNode.ApplyConfig.
		require.NoError(c.t, n.ApplyConfig(cfg))
	}
}

// crash crashes a node, and returns when the other nodes have detected that.
func (c *failoverCluster) crash(node int, detection time.Duration) {
	crashed := c.nodes[node]
	crashed.crashed.Store(true)
	time.Sleep(detection)
	for _, n := range c.nodes {
		c.network.Cut(n.ID(), crashed.ID())
	}
}

// stall makes all commits wait for d, as if there were no leader.
func (c *failoverCluster) stall(d time.Duration) { c.stalledUntil.Store(time.Now().Add(d).UnixNano()) }

// metric returns the sum of a metric over the nodes that have not crashed.
func (c *failoverCluster) metric(name string) (sum float64) {
	for _, n := range c.nodes {
		if !n.crashed.Load() {
			sum += n.metric(c.t, name)
		}
	}
	return sum
}

// gaps returns the sorted times between consecutive samples of all targets. It checks that each
// sample has the time of its request.
func (c *failoverCluster) gaps() (gaps []time.Duration) {
	q, err := c.FSM.Querier(0, 1<<50)
	require.NoError(c.t, err)
	defer q.Close()
	set := q.Select(c.t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "requested_ms"))
	for set.Next() {
		var last int64
		for it := set.At().Iterator(nil); it.Next() == chunkenc.ValFloat; {
			at, requested := it.At()
			require.InDelta(c.t, requested, at, 1)
			if last != 0 {
				gaps = append(gaps, time.Duration(at-last)*time.Millisecond)
			}
			last = at
		}
	}
	require.NoError(c.t, set.Err())
	slices.Sort(gaps)
	return gaps
}

// appConfig returns a configuration with one job of n targets. extra holds more fields of the job.
func appConfig(n int, extra string) string {
	var targets []string
	for i := range n {
		targets = append(targets, fmt.Sprintf("'t%d.test:80'", i))
	}
	return fmt.Sprintf(`
global: {scrape_interval: 15s}
scrape_configs:
- job_name: app
  static_configs: [{targets: [%s]}]
  metric_relabel_configs: [{action: drop, source_labels: [__name__], regex: unwanted}]
  %s
`, strings.Join(targets, ","), extra)
}
