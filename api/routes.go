// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/federate"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querylists"
	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// readRoutes are the routes of Prometheus's API that read stored data and therefore have a
// consistency level.
var readRoutes = append([]string{"/query", "/query_range", "/query_exemplars", "/query_cost", "/query_range_cost"}, labelRoutes...)

// labelRoutes are the read routes that return labels and no samples.
var labelRoutes = []string{
	"/labels", "/label/:name/values", "/series", "/search/metric_names", "/search/label_names", "/search/label_values",
}

// statusRoutes are the other routes that clients poll, and whose responses Prometheus compresses.
var statusRoutes = []string{
	"/status/buildinfo", "/status/runtimeinfo", "/status/flags", "/status/tsdb/blocks", "/status/self_metrics", "/features", "/parse_query",
}

// router registers handlers and records their paths, which http.ServeMux cannot list.
type router struct {
	mux   *http.ServeMux
	base  string // the part of the path that is stripped before mux sees a request
	paths *[]string
}

func (a *API) newRouter(base string) router { return router{http.NewServeMux(), base, &a.paths} }

// Handle registers h for a pattern of http.ServeMux. The path also needs a role in
// web/access_routes.go.
func (r router) Handle(pattern string, h http.Handler) {
	*r.paths = append(*r.paths, r.base+pattern[strings.Index(pattern, "/"):])
	r.mux.Handle(pattern, h)
}

// routes returns the router for all HTTP endpoints. A pattern with a method is more specific than
// the catch-all pattern of Prometheus's router. This package's handlers therefore serve their own
// methods, and Prometheus's router serves the rest (405, or 204 with CORS headers for OPTIONS).
func (a *API) routes() (http.Handler, error) {
	prefix := a.site.prefix()
	mux := a.newRouter("")
	a.rootRoutes(mux, prefix)
	a.dataRoutes(mux, prefix)
	a.pages.routes(mux, prefix)
	lifecycle{a.cfg.Lifecycle, a.metrics}.routes(mux, prefix)
	a.debugRoutes(mux, prefix)
	a.admin.GatewayRoutes(func(path string, h http.HandlerFunc) {
		mux.Handle("POST "+prefix+path, a.metrics.instrument(path, a.gate.WhenReady(h)))
	})

	stock := route.New().WithInstrumentation(func(name string, h http.HandlerFunc) http.HandlerFunc {
		a.paths = append(a.paths, prefix+"/api/v1"+name)
		if slices.Contains(readRoutes, name) && !strings.HasPrefix(name, "/search/") { // A search is streamed.
			h = encoding.WithPooledGzip(encoding.WithContentLength(h))
		}
		if slices.Contains(statusRoutes, name) {
			h = encoding.WithPooledGzip(h)
		}
		if slices.Contains(labelRoutes, name) && name != "/series" {
			h = httpapi.WithLookback(a.cfg.LookbackDelta, h)
		}
		if slices.Contains(readRoutes, name) {
			h = a.read("/api/v1"+name, a.metricUsage.recordLookups(name, h))
		}
		switch name {
		case "/query_range":
			h = markCacheable(h)
		case "/search/metric_names":
			h = markSearch(h)
		case "/format_query":
			h = a.site.withCORSAndCompression(a.gate.WhenReady(a.formatQuery))
		case "/openapi.yaml":
			h = withOwnPaths(h)
		case "/status/tsdb":
			h = a.withCardinality(a.site.withCORSAndCompression(a.gate.WhenReady(a.tsdbStatus)))
		case "/status/buildinfo":
			if a.cfg.RuleGroups.Enable {
				h = a.site.withCORSAndCompression(a.gate.WhenReady(a.buildInfoWithFeatures))
			}
		}
		if slices.Contains(ruleRoutes, name) {
			h = a.ruleLists.serveOrForwardRules(a.scheduler.InTurns(maxConcurrentLists, encoding.WithPooledGzip(h)))
		}
		return a.metrics.instrument("/api/v1"+name, h)
	})
	a.prometheus.Register(stock)

	v1 := a.newRouter(prefix + "/api/v1")
	v1.mux.Handle("/", stock)
	mux.mux.Handle(prefix+"/api/v1/", a.withNodeHeader(exposeHeaders(withPath(http.StripPrefix(prefix+"/api/v1", v1.mux)))))
	return handleOptions(rulerConfig{a.ruleGroups, a.metrics}.wrap(mux, prefix)), a.ownRoutes(v1)
}

// withNodeHeader names this node in the response, because a client behind a load balancer cannot
// tell otherwise whose flags, configuration or error it sees.
func (a *API) withNodeHeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(httpapi.HeaderNode, a.id)
		next.ServeHTTP(w, r)
	})
}

// ownRoutes registers the /api/v1 endpoints that Prometheus lacks or that need a cluster-aware
// implementation.
func (a *API) ownRoutes(mux router) error {
	handle := func(methods, path string, h http.HandlerFunc) {
		h = a.metrics.instrument("/api/v1"+path, h)
		if strings.HasPrefix(path, "/admin/") { // On the outside, so that the metrics get the real status.
			h = progress.Handler(h, bodyRuleOf("/api/v1"+path).raw)
		}
		for method := range strings.SplitSeq(methods, " ") {
			mux.Handle(method+" "+path, h)
		}
	}
	handle("POST", "/read", a.gate.WhenReady(a.gate.WithConsistency(false, a.newRemoteRead())))
	handle("GET POST", "/export", a.gate.WhenReady(a.gate.WithConsistency(false, a.admission.wrap(exportRoute, httpapi.QueryText, encoding.WithAnyGzip(a.export)))))
	handle("GET", "/metadata", a.site.withCORSAndCompression(a.read("/api/v1/metadata", a.metadata)))
	for path := range targets.Paths() {
		serve := a.site.withCORSAndCompression(a.gate.WhenReady(a.targets.Merged(path)))
		handle("GET", path, a.admission.wrap("/api/v1"+path, httpapi.QueryText, a.targets.InQueues(serve)))
	}
	handle("GET", "/status/config", a.site.withCORSAndCompression(a.gate.WhenReady(func(w http.ResponseWriter, _ *http.Request) {
		httpapi.Respond(w, map[string]string{"yaml": redact.Config(a.cfg.PrometheusConfig())})
	})))
	handle("GET", "/status/retention", a.site.withCORSAndCompression(a.gate.WhenReady(a.retentionStatus)))
	handle("GET", "/status/deny_rules", a.site.withCORSAndCompression(a.gate.WhenReady(a.listDenyRules)))
	handle("GET", "/cluster", a.site.withCORSAndCompression(a.clusterStatus))
	handle("GET", "/sign_in", signIn)
	handle("GET", "/rule_sources", a.ruleLists.serveOrForwardRules(a.site.withCORSAndCompression(a.ruleGroups.sources)))
	handle("GET", "/rule_groups", a.ruleGroups.serveJSON(a.ruleGroups.list))
	handle("POST", "/rule_groups", a.ruleGroups.serveJSON(a.ruleGroups.change))
	handle("GET", "/status/active_queries", a.site.withCORSAndCompression(a.restrictQueries(a.queryLists.Active)))
	rankings := httpapi.LimitConcurrency(querylists.MaxConcurrentRankings, http.HandlerFunc(a.queryLists.Top))
	handle("GET", "/status/top_queries", a.site.withCORSAndCompression(a.restrictQueries(rankings.ServeHTTP)))
	a.admin.Routes(handle)
	handle("POST PUT", "/admin/rule_groups/restore", a.admin.Guard(a.ruleGroups.serveRestore))
	handle("POST PUT", "/admin/queries/cancel", a.admin.WhenEnabled(a.queryLists.Cancel))
	handle("GET", metricUsagePath, a.site.withCORSAndCompression(a.read("/api/v1"+metricUsagePath, a.metricUsage.report)))
	handle("GET POST", dropRulesPath, a.site.withCORSAndCompression(a.read("/api/v1"+dropRulesPath, a.metricUsage.dropRules)))
	return a.writeRoutes(handle)
}

// rootRoutes registers the version, health, readiness and metrics endpoints.
func (a *API) rootRoutes(mux router, prefix string) {
	handle := func(path string, h http.HandlerFunc) {
		mux.Handle("GET "+prefix+path, a.metrics.instrument(path, h))
	}
	handle("/version", a.version)
	handle("/-/healthy", a.healthy)
	handle("/-/ready", a.ready)
	handle("/ready", a.ready) // Mimir's path, which Pyrra requests before it uses the rules API.
	metrics := withTextMetrics(a.cfg.Gatherer, promhttp.HandlerFor(a.cfg.Gatherer, promhttp.HandlerOpts{Registry: a.cfg.Registerer}))
	handle("/metrics", encoding.WithPooledGzip(promhttp.InstrumentMetricHandler(a.cfg.Registerer, metrics).ServeHTTP))
}

// dataRoutes registers the endpoints outside /api/v1 that read stored data.
func (a *API) dataRoutes(mux router, prefix string) {
	handle := func(path, name string, h http.Handler) {
		mux.Handle("GET "+prefix+path, a.metrics.instrument(name, a.read(name, h.ServeHTTP)))
	}
	handle("/federate", "/federate", encoding.WithCompression(federate.New(federate.Config{
		Queryable:      externalLabelsQueryable{a.cfg.Budget.Charge(a.cfg.Usage.Queryable(a.cfg.Recent), readbudget.FederationFootprint), a.externalLabels, false},
		Parser:         a.cfg.Parser,
		Lookback:       a.cfg.LookbackDelta,
		ExternalLabels: a.externalLabels,
		Logger:         a.logger.With("component", "federation"),
		Registerer:     a.cfg.Registerer,
	})))
	if a.cfg.Pages.ConsoleTemplates != "" { // http.Dir would treat "" as the working directory.
		handle("/consoles/{path...}", "/consoles/*filepath", withPath(http.HandlerFunc(a.pages.console)))
	}
}

// writeRoutes registers the receivers for remote write, text and OTLP.
func (a *API) writeRoutes(handle func(methods, path string, h http.HandlerFunc)) error {
	write := remotewrite.New(remotewrite.Config{
		Options:       a.cfg.Write,
		FSM:           a.cfg.FSM,
		Proposer:      a.cluster.Requests,
		Leader:        a.cluster.Roster,
		RPC:           a.cluster.RPC,
		Newest:        a.cluster.Newest,
		NodeID:        a.id,
		Translation:   func() config.OTLPConfig { return a.cfg.PrometheusConfig().OTLPConfig },
		LookbackDelta: a.cfg.LookbackDelta,
		Logger:        a.logger.With("component", "remote write"),
		Registerer:    a.cfg.Registerer,
	})
	handle("POST", "/admin/tsdb/restore_metadata", a.admin.Guard(write.ServeRestore))
	// VictoriaMetrics's push client uses GET. A load balancer may repeat that without the body, which
	// would then succeed as an empty push.
	handle("GET", "/import/prometheus", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Allow", "POST, PUT")
		http.Error(w, "nothing was stored: send the samples with the method POST or PUT, or have them scraped", http.StatusMethodNotAllowed)
	})
	// For a disabled receiver, Prometheus's handler responds with instructions for enabling it.
	if a.cfg.Write.EnableRemoteWrite {
		handle("POST", "/write", a.gate.WhenReady(write.ServeHTTP))
		handle("POST PUT", "/import/prometheus", a.gate.WhenReady(write.ServeText))
	} else {
		handle("POST PUT", "/import/prometheus", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "the text import needs to be enabled with --web.enable-remote-write-receiver", http.StatusNotFound)
		})
	}
	if !a.cfg.Write.EnableOTLP {
		return nil
	}
	otlp, err := write.OTLP()
	if err != nil {
		return err
	}
	handle("POST", "/otlp/v1/metrics", a.gate.WhenReady(otlp.ServeHTTP))
	return nil
}

// restrictQueries keeps the queries, names and addresses of users from each other. Roles leave them
// to admin. Without roles, the admin API is the only sign that every client is trusted that far.
func (a *API) restrictQueries(next http.HandlerFunc) http.HandlerFunc {
	if a.cfg.Access.Policy != nil {
		return next
	}
	return a.admin.WhenEnabled(next)
}
