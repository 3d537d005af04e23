// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	commonmodel "github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/relabel"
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
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// These are the defaults of the flags.
const (
	maxStaleness  = 10 * time.Second
	lookbackDelta = 5 * time.Minute
)

var apiURL = &url.URL{Scheme: "http", Host: "deucalion.invalid"}

// endpoint returns the API of p for backups, restores and other clients.
func (p *process) endpoint() apiclient.Endpoint {
	return apiclient.Endpoint{URL: apiURL, Client: &http.Client{Transport: handlerTransport{p.api()}}}
}

// api returns the handler of p. It is built on first use, which saves the time if nothing calls it.
func (p *process) api() http.Handler {
	p.apiOnce.Do(func() { p.handler = p.newAPI() })
	return p.handler
}

// call sends a request to the API of p. It claims HTTP/2, which gRPC needs.
func (p *process) call(ctx context.Context, method, uri string, header http.Header, body io.Reader) *httptest.ResponseRecorder {
	response, request := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, uri, body)
	request.Header, request.ProtoMajor = header, 2
	p.api().ServeHTTP(response, request)
	return response
}

func (p *process) newAPI() http.Handler {
	registry, logger := prometheus.NewRegistry(), p.m.w.logger
	p.budget = readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: logger, Registerer: registry})
	parse := parser.NewParser(parser.Options{})
	c := api.Config{
		FSM: p.fsm, Cluster: api.ClusterOf(p.cluster, lacksNothing), Source: p.longTerm.Queryable, Exact: p.longTerm.Exact, Oldest: p.longTerm.MinTime,
		Recent: p.island.Complete(p.fsm), Gaps: p.longTerm.Gaps,
		Budget: p.budget, Parser: parse, Engine: newEngine(parse), LookbackDelta: lookbackDelta,
		Scraping: &scrape.Manager{}, Ruler: p.rules,
		PrometheusConfig: func() config.Config {
			return config.Config{GlobalConfig: config.GlobalConfig{ExternalLabels: p.externalLabels()}}
		},
		Features: features.NewRegistry(),
		Site:     api.SiteOptions{Documented: []string{"/query"}, ExternalURL: apiURL, CORSOrigin: relabel.MustNewRegexp(".*").Regexp},
		Status: api.StatusOptions{
			BuildInfo: &v1.PrometheusVersion{}, Notifications: notifications.NewNotifications(1, registry),
			Retention:  func() string { return commonmodel.Duration(p.retentionVote().Time).String() },
			Island:     p.island.Notice,
			Disk:       p.cluster.Maintenance.DiskWarning,
			LastReload: func() (bool, time.Time) { return true, time.Now() },
		},
		Reads:      readgate.DefaultOptions(),
		Write:      remotewrite.Options{EnableRemoteWrite: true, Accept: remoteapi.MessageTypes{remoteapi.WriteV1MessageType}},
		RemoteRead: api.RemoteReadLimits{BytesInFrame: 1 << 20},
		Admin:      admin.Options{Enable: true, Imports: p.imports, Digests: p.digests},
		Logger:     logger, Registerer: registry, Gatherer: registry,
	}
	stubServer(&c)
	c.Admin.Quarantine, c.RuleGroups.Files = p.suspects, p.rules.FileGroups
	c.Admin.Backups = schedule.New(schedule.Options{
		NodeID: p.m.id, Cluster: p.cluster.Requests, State: p.fsm, Now: time.Now, Logger: logger, Registerer: registry,
	})
	c.Reads.Timeout = time.Minute
	if p.scrapes != nil {
		c.Scraping, c.Scraper = p.scrapes.Manager(), p.scrapes
	}
	c.RuleGroups.Enable, c.RuleGroups.Store = true, rulestore.New(p.cluster.Requests, p.fsm, p.rules.ValidateStored)
	if p.longTerm.Admin != nil { // A nil pointer would make the interface non-nil.
		c.Admin.Bucket = p.longTerm.Admin
	}
	h, err := api.New(c)
	require.NoError(p.m.w, err)
	return h
}

func lacksNothing() requirement.Verdict { return requirement.Verdict{} }

// stubServer sets the callbacks that the simulation does not exercise. It never pushes a
// configuration.
func stubServer(c *api.Config) {
	never := func() bool { return false }
	c.Status.Flags = map[string]string{}
	c.Status.NoConfiguration = func() (string, bool) { return "", false }
	c.Status.ObserveCheck = func(*http.Request, bool) {}
	c.Retention = api.RetentionOptions{
		Own:    func() (string, time.Duration) { return "", expiry.Forever },
		Paused: never, NoQuorum: never,
		Preview: func(context.Context, expiry.Policy) (*expiry.Preview, error) { return &expiry.Preview{}, nil },
		Limits:  func() expiry.Limits { return expiry.Limits{} },
		Hidden:  func() *expiry.Hidden { return nil },
		Choice:  func() imports.Choice { return imports.Choice{} },
	}
	c.Admin.Stored, c.Admin.ChangesFull = c.Exact, never
	c.Admin.Erase = func(context.Context, uint64, []string) []error { return nil }
	c.Write.Hold = func(context.Context, string) (func(), error) { return func() {}, nil }
}

type handlerTransport struct{ http.Handler }

func (t handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w, served := httptest.NewRecorder(), httptest.NewRequestWithContext(r.Context(), r.Method, r.URL.String(), r.Body)
	served.Header = r.Header
	t.ServeHTTP(w, served)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}
