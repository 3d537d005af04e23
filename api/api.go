// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querylists"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/query/usage"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Config holds the dependencies and options of the API. Fields are required unless noted otherwise.
type Config struct {
	FSM     *fsm.FSM
	Cluster Cluster
	// Source is the storage that Prometheus's handlers query: the replicated data and any
	// remote_read endpoints.
	Source storage.SampleAndChunkQueryable
	// Exact returns every sample exactly as stored. It serves remote read and the Thanos Store API.
	Exact storage.SampleAndChunkQueryable
	// Recent is the storage for federation.
	Recent storage.SampleAndChunkQueryable
	// Gaps lists the time ranges in which those three are incomplete. Source must warn of them.
	Gaps *gaps.List
	// Oldest returns the time of the oldest sample, in milliseconds. It includes long-term storage
	// even if this node cannot read it.
	Oldest func() int64
	// Budget limits the memory of all reads. Source and Engine must reserve their memory from it.
	Budget *readbudget.Budget
	// Queries records the active and the finished queries. It is nil in the baseline of
	// "make bench-recording".
	Queries *querystats.Recorder
	// Engine evaluates queries. Parser must be the parser that Engine was created with.
	Engine promql.QueryEngine
	Parser parser.Parser
	// LookbackDelta is the maximum age of the samples that /federate returns. It also determines
	// how often OTLP's target_info is repeated.
	LookbackDelta time.Duration
	// Scraping manages the targets that this node scrapes.
	Scraping targets.Pools
	Scraper  targets.Scraper
	Ruler    Ruler
	// PrometheusConfig returns the current configuration.
	PrometheusConfig func() config.Config
	// Features is served by /api/v1/features. New adds the features of the API to it.
	Features features.Collector
	// Usage records the metrics that reads select. It is nil if Queries is.
	Usage *usage.Tracker

	Site       SiteOptions
	Pages      PageOptions
	Status     StatusOptions
	Retention  RetentionOptions
	Reads      readgate.Options
	RemoteRead RemoteReadLimits
	Search     SearchOptions
	// QueryCost enables Prometheus's experimental query cost API, with which clients can estimate
	// the cost of a query and set their own limits.
	QueryCost  bool
	Write      remotewrite.Options
	Admin      admin.Options
	RuleGroups RuleGroupOptions
	Lifecycle  LifecycleOptions
	Access     AccessOptions

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Gatherer provides all metrics of the process.
	Gatherer prometheus.Gatherer
}

// API connects the parts of the API, and serves the status endpoints that have no state of their own.
// Safe for concurrent use.
type API struct {
	cfg     Config
	cluster Cluster
	site    *SiteOptions
	// withGaps is Config.Exact for the Store API, which warns of gaps instead of failing.
	withGaps  storage.SampleAndChunkQueryable
	id        string // ID of this node
	logger    *slog.Logger
	startTime time.Time

	// The parts that several handlers use.
	metrics   *metrics
	access    *accessControl
	gate      *readgate.Gate
	admission *admission
	scheduler httpapi.Scheduler
	nodes     *fanout.Nodes

	// The handlers.
	prometheus  *v1.API
	admin       *admin.API
	targets     *targets.Handler
	queryLists  *querylists.Handler
	ruleLists   *ruleLists
	ruleGroups  *ruleGroups
	metricUsage *metricUsage
	pages       *pages

	local *route.Router // the routes below /api/v1 that describe only this node
	paths []string      // the patterns of all routes, which tests compare with the table of roles
}

// New returns the handler for all HTTP requests, including gRPC calls over HTTP/2. It registers
// metrics and the handlers for requests from other nodes. It starts no goroutines.
func New(cfg Config) (http.Handler, error) { return newAPI(cfg).handler() }

func (a *API) handler() (http.Handler, error) {
	routes, err := a.routes()
	if err != nil {
		return nil, err
	}
	a.prometheus.Register(a.local)
	a.local.Get(protocol.MetricUsageRoute, a.metricUsage.serveLocal)
	a.local.Get("/rule_sources", a.site.withCORSAndCompression(a.ruleGroups.sources))
	a.local.Get(protocol.RuleFileGroupsRoute, a.ruleGroups.serveFileGroups)
	a.cluster.RPC.HandlePeers(protocol.APIPath, a.recoverPanics(a.peerHandler()))
	routes = a.parseForms(routes)
	routes = a.withGRPC(a.newGRPC(routes), routes)
	routes = a.access.authorize(a.withTracing(a.rejectCrossOrigin(routes)))
	return a.recoverPanics(a.closeWhileUnready(a.enforceRequirements(routes))), nil
}

// SiteOptions configures the URLs of the server and which web origins may access it.
type SiteOptions struct {
	// Documented lists the path prefixes to include in /api/v1/openapi.yaml; nil includes all. A
	// short list speeds up New, which generates the document on each call.
	Documented []string
	// ListenAddress and ExternalURL are the local and the public address of the server. The path of
	// ExternalURL is the default prefix of all routes.
	ListenAddress string
	ExternalURL   *url.URL
	// RoutePrefix, if not empty, replaces the path of ExternalURL as the prefix of all routes.
	RoutePrefix string
	// CORSOrigin matches the origins that may read from the API. These origins may also send
	// state-changing requests, unless the expression matches every origin.
	CORSOrigin *regexp.Regexp
}

// prefix returns the prefix of all routes, without a trailing slash.
func (o *SiteOptions) prefix() string {
	if o.RoutePrefix == "" {
		return strings.TrimRight(o.ExternalURL.Path, "/")
	}
	return strings.TrimRight("/"+strings.Trim(o.RoutePrefix, "/"), "/")
}
