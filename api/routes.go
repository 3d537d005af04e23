// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	_ "embed"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/internal/util/redact"
)

// readRoutes are those of Prometheus's API that answer from stored data, and so have a consistency level.
var readRoutes = []string{
	"/query", "/query_range", "/query_exemplars", "/labels", "/label/:name/values", "/series",
	"/search/metric_names", "/search/label_names", "/search/label_values", "/query_cost", "/query_range_cost",
}

// routes builds the tree of all handlers. A pattern with a method is more specific than the catch-all of
// Prometheus's router, so our own handler serves its methods and Prometheus's answers the rest (405, or 204 with the
// CORS headers to OPTIONS).
func (a *API) routes() (http.Handler, error) {
	prefix := a.cfg.Site.prefix()
	mux := http.NewServeMux()
	a.rootRoutes(mux, prefix)
	a.dataRoutes(mux, prefix)
	pages{a}.routes(mux, prefix)
	lifecycle{a}.routes(mux, prefix)
	a.debugRoutes(mux, prefix)
	adminServer{admin: admin{a}}.gatewayRoutes(func(path string, h http.HandlerFunc) {
		mux.Handle("POST "+prefix+path, a.metrics.instrument(path, a.whenReady(h)))
	})

	stock := route.New().WithInstrumentation(func(name string, h http.HandlerFunc) http.HandlerFunc {
		if slices.Contains(readRoutes, name) {
			h = a.read("/api/v1"+name, h)
		}
		switch name {
		case "/search/metric_names":
			h = markSearch(h)
		case "/openapi.yaml":
			h = describeOwn(h)
		}
		if slices.Contains(ruleRoutes, name) {
			h = a.byRuler(h)
		}
		return a.metrics.instrument("/api/v1"+name, h)
	})
	a.prometheus.Register(stock)

	v1 := http.NewServeMux()
	v1.Handle("/", stock)
	mux.Handle(prefix+"/api/v1/", exposeHeaders(withPath(http.StripPrefix(prefix+"/api/v1", v1))))
	return answerOptions(mux), a.ownRoutes(v1)
}

// ownRoutes adds what Prometheus's API does not have, or not for a cluster.
func (a *API) ownRoutes(mux *http.ServeMux) error {
	handle := func(methods, path string, h http.HandlerFunc) {
		h = a.metrics.instrument("/api/v1"+path, h)
		for method := range strings.SplitSeq(methods, " ") {
			mux.Handle(method+" "+path, h)
		}
	}
	handle("POST", "/read", a.whenReady(a.consistent(a.newRemoteRead())))
	handle("GET", "/metadata", a.plain(a.read("/api/v1/metadata", a.metadata)))
	for path := range targetRoutes {
		handle("GET", path, a.plain(a.counted("/api/v1"+path, asked, a.targets(path))))
	}
	handle("GET", "/status/config", a.plain(a.whenReady(func(w http.ResponseWriter, _ *http.Request) {
		respond(w, map[string]string{"yaml": redact.Config(a.cfg.PrometheusConfig())})
	})))
	handle("GET", "/cluster", a.plain(a.clusterStatus))
	admin{a}.routes(handle)
	return a.writeRoutes(handle)
}

// withPath notes the path for the query log, before a prefix of it is stripped.
func withPath(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(httputil.ContextWithPath(r.Context(), r.URL.Path)))
	})
}

// plain adds to a handler of ours what Prometheus adds to all of its own: CORS headers and compression.
func (a *API) plain(next http.HandlerFunc) http.HandlerFunc {
	compressed := httputil.CompressionHandler{Handler: next}
	return func(w http.ResponseWriter, r *http.Request) {
		httputil.SetCORS(w, a.cfg.Site.CORSOrigin, r)
		compressed.ServeHTTP(w, r)
	}
}

// ownPaths describe what Prometheus's API does not have, as they stand below "paths" in its description.
//
//go:embed openapi.yaml
var ownPaths []byte

// describeOwn adds ownPaths to the description that next gives.
func describeOwn(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { next(describing{w}, r) }
}

type describing struct{ http.ResponseWriter }

// Write implements io.Writer. The description comes in one piece.
func (d describing) Write(b []byte) (int, error) {
	paths := []byte("\npaths:\n")
	_, err := d.ResponseWriter.Write(bytes.Replace(b, paths, append(paths, ownPaths...), 1))
	return len(b), err
}
