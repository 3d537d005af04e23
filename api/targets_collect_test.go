// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// simulateTargets runs f in simulated time. The scrape manager resolves the host name, so the
// resolver's global channels must first be created outside the bubble.
func simulateTargets(t *testing.T, f func(*testing.T)) {
	_, _ = net.DefaultResolver.LookupHost(t.Context(), "localhost")
	synctest.Test(t, f)
}

type twoFamilies struct{ scrape.MetricMetadataStore }

func (twoFamilies) LengthMetadata() int { return 2 }

func (twoFamilies) ListMetadata() []scrape.MetricMetadata {
	return []scrape.MetricMetadata{{MetricFamily: "a", Help: `"},\`}, {MetricFamily: "b"}}
}

// newTargets returns the pools "a" and "b&", each with 300 active and 300 dropped targets, of which
// one is down. It needs simulateTargets, and scrapes nothing for a day.
func newTargets(t *testing.T) *scrape.Manager {
	o := &scrape.Options{DiscoveryReloadOnStartup: true, InitialScrapeOffset: 24 * time.Hour}
	manager, err := scrape.NewManager(o, nil, nil, struct{ storage.Appendable }{}, nil, prometheus.NewRegistry())
	require.NoError(t, err)
	const drop = "relabel_configs: [{source_labels: [odd], regex: '1', action: drop}]"
	cfg, err := config.Load("scrape_configs: [{job_name: a, "+drop+"}, {job_name: 'b&', "+drop+"}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, manager.ApplyConfig(cfg))
	group := &targetgroup.Group{Labels: model.LabelSet{
		"__address__": "127.0.0.1:1", "__meta_url": "http://u:hush@h", "__param_z": "z", "scrapePool": `"}],é<\`,
	}}
	for n := range 600 {
		group.Targets = append(group.Targets, model.LabelSet{"__param_n": model.LabelValue(fmt.Sprint(n)), "odd": model.LabelValue(fmt.Sprint(n % 2))})
	}
	groups := make(chan map[string][]*targetgroup.Group, 1)
	groups <- map[string][]*targetgroup.Group{"a": {group}, "b&": {group}}
	go func() { _ = manager.Run(groups) }()
	t.Cleanup(manager.Stop)
	time.Sleep(10 * time.Second)
	for _, targets := range manager.TargetsActive() {
		for _, target := range targets {
			target.SetMetadataStore(twoFamilies{})
		}
		targets[0].Report(time.Now(), time.Second, errors.New("refused"))
	}
	return manager
}

// twinCluster adds the node "twin", which has the same targets, as if all of them were moving.
type twinCluster struct {
	*node
	config api.Config
	delay  time.Duration // before each response
	body   func(context.Context, io.Reader) io.Reader
}

func (c *twinCluster) Members() []cluster.Member {
	return append(c.node.Members(), cluster.Member{ID: "twin"})
}

func (c *twinCluster) AskPeer(ctx context.Context, _, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	timeutil.Sleep(ctx, c.delay)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	resp, err := c.node.AskPeer(ctx, c.ID(), method, uri, header, body)
	if c.body != nil {
		resp.Body = io.NopCloser(c.body(ctx, resp.Body))
	}
	return resp, err
}

func newTwinCluster(t *testing.T) (*instance, *twinCluster) {
	twins := &twinCluster{}
	return newInstance(t, func(c *api.Config) {
		twins.node = c.Cluster.Node.(*node)
		c.Cluster, c.Scraping = clusterOf(twins), newTargets(t)
		twins.config = *c
	}), twins
}

type listedTarget struct {
	v1.Target
	Node string
}

type targetList struct {
	ActiveTargets       []listedTarget
	DroppedTargets      []v1.DroppedTarget
	DroppedTargetCounts map[string]int
}

func decodeTargets(t *testing.T, text string) targetList {
	var response struct{ Data targetList }
	require.NoError(t, json.Unmarshal([]byte(text), &response))
	return response.Data
}

func TestMergedTargetsEqualThoseOfPrometheus(t *testing.T) {
	simulateTargets(t, func(t *testing.T) {
		i, c := newTwinCluster(t)
		stock := api.StockHandler(c.config)
		for _, query := range []string{"", "state=Active", "state=dropped", "state=other", "scrapePool=b%26", "scrapePool=none"} {
			unsplit := httptest.NewRecorder()
			stock.ServeHTTP(unsplit, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/targets?"+query, nil))
			want := decodeTargets(t, string(redact.Targets(unsplit.Body.Bytes())))
			for j := range want.ActiveTargets {
				want.ActiveTargets[j].Node = "solo"
			}
			slices.SortStableFunc(want.ActiveTargets, func(a, b listedTarget) int {
				return cmp.Or(cmp.Compare(a.ScrapePool, b.ScrapePool), cmp.Compare(a.ScrapeURL, b.ScrapeURL))
			})
			want.DroppedTargets = slices.Repeat(want.DroppedTargets, 2)
			slices.SortStableFunc(want.DroppedTargets, func(a, b v1.DroppedTarget) int { return cmp.Compare(a.ScrapePool, b.ScrapePool) })
			for pool := range want.DroppedTargetCounts {
				want.DroppedTargetCounts[pool] *= 2
			}
			got := i.get("/api/v1/targets?" + query).text
			require.Equal(t, want, decodeTargets(t, got), query)
			require.NotContains(t, got, "hush")

			compressed, err := gzip.NewReader(strings.NewReader(i.get("/api/v1/targets?"+query, "Accept-Encoding", "gzip").text))
			require.NoError(t, err)
			text, err := io.ReadAll(compressed)
			require.NoError(t, err)
			require.Equal(t, got, string(text))
		}
		for query, want := range map[string]int{"": 2400, "limit=0": 0, "limit=701": 701, "limit=1501": 1501, `match_target={job="a"}`: 1200} {
			require.Len(t, i.get("/api/v1/targets/metadata?" + query).json(t)["data"], want, query)
		}
	})
}

func TestTargetCountsAndHealth(t *testing.T) {
	simulateTargets(t, func(t *testing.T) {
		i, _ := newTwinCluster(t)
		require.JSONEq(t, `{"status":"success","data":{"activeTargets":[],"droppedTargets":[],"droppedTargetCounts":{"a":600,"b&":600},
			"activeTargetCounts":{"a":{"up":0,"down":1,"unknown":299},"b&":{"up":0,"down":1,"unknown":299}}}}`,
			i.get("/api/v1/targets?countsOnly=true").text)
		require.JSONEq(t, `{"status":"success","data":{"activeTargets":[],"droppedTargets":[],"droppedTargetCounts":null,
			"activeTargetCounts":{"a":{"up":0,"down":1,"unknown":0}}}}`,
			i.get("/api/v1/targets?countsOnly=true&state=active&scrapePool=a&health=down").text)
		require.Len(t, decodeTargets(t, i.get("/api/v1/targets?health=down").text).ActiveTargets, 2)
		require.Equal(t, http.StatusBadRequest, i.get("/api/v1/targets?health=ill").code)
		require.Equal(t, http.StatusBadRequest, i.get("/api/v1/targets?countsOnly=maybe").code)
	})
}

type pausingReader struct {
	io.Reader
	ctx   context.Context
	pause time.Duration
}

func (r pausingReader) Read(p []byte) (int, error) {
	timeutil.Sleep(r.ctx, r.pause)
	if r.ctx.Err() != nil {
		return 0, r.ctx.Err()
	}
	return r.Reader.Read(p)
}

func TestTargetsOfSlowAndFailingNodes(t *testing.T) {
	simulateTargets(t, func(t *testing.T) {
		i, c := newTwinCluster(t)
		c.delay = 10 * time.Second
		got := i.get("/api/v1/targets")
		require.Len(t, decodeTargets(t, got.text).DroppedTargets, 600, "a node does not call itself")
		require.Equal(t, []any{"node twin: timed out waiting for its response"}, got.json(t)["warnings"])

		pause := 2 * time.Second
		c.delay, c.body = 0, func(ctx context.Context, r io.Reader) io.Reader { return pausingReader{r, ctx, pause} }
		require.Len(t, decodeTargets(t, i.get("/api/v1/targets").text).DroppedTargets, 1200)

		pause = time.Minute
		got = i.get("/api/v1/targets")
		require.Len(t, decodeTargets(t, got.text).DroppedTargets, 600)
		require.Equal(t, []any{"node twin: timed out waiting for its response"}, got.json(t)["warnings"])

		const endFrameBytes = 7
		c.body = func(_ context.Context, r io.Reader) io.Reader {
			text, _ := io.ReadAll(r)
			return strings.NewReader(string(text[:len(text)-endFrameBytes]))
		}
		got = i.get("/api/v1/targets")
		require.Len(t, decodeTargets(t, got.text).DroppedTargets, 600)
		require.Equal(t, []any{"node twin: EOF"}, got.json(t)["warnings"])
	})
}

// A list that does not fit is refused, rather than returned without some nodes.
func TestTargetsReserveMemory(t *testing.T) {
	for limit, want := range map[int64]int{4 << 20: http.StatusUnprocessableEntity, 16 << 20: http.StatusOK} {
		simulateTargets(t, func(t *testing.T) {
			i := newInstance(t, func(c *api.Config) {
				c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": respondWith(map[string]string{"/api/v1/targets": "{}"})}})
				c.Scraping, c.Budget = newTargets(t), newBudget(t, prometheus.NewRegistry(), limit)
			})
			require.Equal(t, want, i.get("/api/v1/targets").code)
		})
	}
}
