// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/util/features"
	"github.com/prometheus/prometheus/util/notifications"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// fakeComponents is a node, or a wrapper that overrides some of its methods.
type fakeComponents interface {
	api.Readiness
	api.Roster
	api.Requests
	api.Reporter
	admin.Membership
	transport.PeerHTTP
	Agreement() *rollout.Registry
	Newest() (sure, never time.Time)
	TransferLeadership(ctx context.Context, id string) error
	HeldUpgrade() *raftnode.HeldUpgrade
	ConfirmUpgrade(ctx context.Context) (protocol.UpgradeConfirmation, error)
}

func clusterOf(n fakeComponents) api.Cluster {
	return api.Cluster{
		Node: n, Roster: n, Requests: n, Reporter: n, Membership: n, RPC: n, Agreement: n.Agreement(), Newest: n.Newest,
		TransferLeadership: n.TransferLeadership, HeldUpgrade: n.HeldUpgrade, ConfirmUpgrade: n.ConfirmUpgrade,
		Requirements: func() requirement.Verdict { return requirement.Verdict{} },
	}
}

// instance is a complete API on top of a real state machine.
type instance struct {
	*node
	handler http.Handler
}

func newInstance(t *testing.T, change func(*api.Config)) *instance {
	t.Helper()
	n := &node{t: t, Node: solo.New(t, entry.Settings{MaxExemplars: 100, ClusterID: "c1"}, storage.Options{})}
	registry := prometheus.NewRegistry()
	parse := parser.NewParser(parser.Options{})
	prometheusConfig, err := config.Load("global: {external_labels: {dc: x}}", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	budget := newBudget(t, registry, math.MaxInt64)
	cfg := api.Config{
		FSM: n.FSM, Cluster: clusterOf(n), Source: n.FSM, Exact: n.FSM.ExactQueryable(), Recent: n.FSM,
		Oldest: func() int64 { t, _ := n.FSM.StartTime(); return t },
		Budget: budget, Parser: parse, Engine: newEngine(parse),
		PrometheusConfig: func() config.Config { return *prometheusConfig },
		Features:         features.NewRegistry(),
		LookbackDelta:    5 * time.Minute,
		Scraping:         &scrape.Manager{},
		Scraper:          &fakeScraper{},
		Ruler:            &fakeRuler{},
		Site: api.SiteOptions{
			ListenAddress: "127.0.0.1:9090", ExternalURL: &url.URL{Scheme: "http", Host: "h:9090"}, CORSOrigin: relabel.MustNewRegexp(".*").Regexp,
			Documented: []string{"/format_query"},
		},
		Pages: api.PageOptions{Title: "Title"},
		Status: api.StatusOptions{
			Flags: map[string]string{"web.listen-address": "x"}, BuildInfo: &v1.PrometheusVersion{Version: "3.0.0"},
			Retention: func() string { return "15d" }, LastReload: func() (bool, time.Time) { return true, time.Now() },
			Notifications: notifications.NewNotifications(1, registry),
		},
		Reads:      readgate.DefaultOptions(),
		RemoteRead: api.RemoteReadLimits{Samples: 1000, Concurrency: 2, BytesInFrame: 1 << 20},
		Write:      remotewrite.Options{EnableRemoteWrite: true, Accept: remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}},
		Admin:      admin.Options{Enable: true, Imports: n, Digests: n, Quarantine: testnode.NewQuarantine(t)},
		Logger:     slog.New(slog.DiscardHandler),
		Registerer: registry,
		Gatherer:   registry,
	}
	stubServer(&cfg)
	cfg.Admin.Backups = schedule.New(schedule.Options{
		NodeID: n.ID(), Cluster: storeCluster{n}, State: n.FSM, Now: time.Now, Logger: cfg.Logger, Registerer: registry,
	})
	cfg.RuleGroups.Store = newRuleStore(&cfg)
	cfg.Reads.Timeout = 100 * time.Millisecond
	if change != nil {
		change(&cfg)
	}
	h, err := api.New(cfg)
	require.NoError(t, err)
	return &instance{n, h}
}

func newEngine(parse parser.Parser) *promql.Engine {
	return promql.NewEngine(engineOptions(parse))
}

func engineOptions(parse parser.Parser) promql.EngineOpts {
	return promql.EngineOpts{
		MaxSamples: 1000, Timeout: 5 * time.Second, LookbackDelta: 5 * time.Minute, Parser: parse,
		EnableAtModifier: true, EnableNegativeOffset: true, NoStepSubqueryIntervalFn: func(int64) int64 { return 60000 },
	}
}

func newBudget(t *testing.T, registry prometheus.Registerer, limit int64) *readbudget.Budget {
	b := readbudget.New(readbudget.Options{
		MaxWait: 30 * time.Second, Logger: slog.New(slog.DiscardHandler), Registerer: registry,
		Memory: memory.NewWithHeap(fakeheap.Empty(limit)),
	})
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

type response struct {
	code   int
	header http.Header
	text   string
}

// json decodes the response body.
func (a response) json(t *testing.T) map[string]any {
	t.Helper()
	var v map[string]any
	require.NoError(t, json.Unmarshal([]byte(a.text), &v), a.text)
	return v
}

func (i *instance) do(method, target, body string, header ...string) response {
	req := httptest.NewRequest(method, target, strings.NewReader(body))
	for j := 0; j < len(header); j += 2 {
		req.Header.Set(header[j], header[j+1])
	}
	w := httptest.NewRecorder()
	i.handler.ServeHTTP(w, req)
	text, _ := io.ReadAll(w.Body)
	return response{w.Code, w.Header(), string(text)}
}

func (i *instance) get(target string, header ...string) response {
	return i.do(http.MethodGet, target, "", header...)
}

const formType = "application/x-www-form-urlencoded"

func (i *instance) form(method, target, body string, header ...string) response {
	return i.do(method, target, body, append(header, "Content-Type", formType)...)
}

// write stores samples of one series, one second apart and ending now. It returns the last
// timestamp in seconds.
func (i *instance) write(t *testing.T, name string, values ...float64) (last int64) {
	t.Helper()
	last = time.Now().Unix()
	ts := prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: name}, {Name: "job", Value: "j"}}}
	for j, v := range values {
		ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: (last - int64(len(values)-1-j)) * 1000, Value: v})
	}
	body, err := (&prompb.WriteRequest{
		Timeseries: []prompb.TimeSeries{ts},
		Metadata:   []prompb.MetricMetadata{{Type: prompb.MetricMetadata_GAUGE, MetricFamilyName: name, Help: "help of " + name}},
	}).Marshal()
	require.NoError(t, err)
	req := httptest.NewRequest(http.MethodPost, "/api/v1/write", bytes.NewReader(snappy.Encode(nil, body)))
	w := httptest.NewRecorder()
	i.handler.ServeHTTP(w, req)
	require.Equal(t, http.StatusNoContent, w.Code, w.Body.String())
	require.NotEmpty(t, w.Header().Get("X-Deucalion-Index"))
	return last
}

// series runs an instant query and returns the sorted series with their values.
func (i *instance) series(t *testing.T, selector string) []string {
	t.Helper()
	a := i.get("/api/v1/query?query=" + url.QueryEscape(selector))
	require.Equal(t, http.StatusOK, a.code, a.text)
	var v struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	require.NoError(t, json.Unmarshal([]byte(a.text), &v))
	out := []string{}
	for _, s := range v.Data.Result {
		out = append(out, fmt.Sprintf("%s %s", labels.FromMap(s.Metric), s.Value[1]))
	}
	slices.Sort(out)
	return out
}
