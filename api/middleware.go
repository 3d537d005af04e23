// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"log/slog"
	"net/http"
	"runtime/debug"
	"strings"

	"github.com/prometheus/prometheus/util/httputil"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/query"
)

// withTracing creates a span for each request, continuing the client's trace if there is one. Spans
// are sampled and exported by the global OpenTelemetry provider, which Prometheus's tracing manager
// sets.
func (a *API) withTracing(next http.Handler) http.Handler {
	spanned := otelhttp.NewHandler(next, "", otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string {
		return r.Method + " " + r.URL.Path
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Skip the span if tracing is off, because it costs as much as ingesting a hundred samples.
		// A client's trace context is always propagated.
		if a.cfg.PrometheusConfig().TracingConfig.Endpoint == "" && r.Header.Get("Traceparent") == "" {
			next.ServeHTTP(w, r)
			return
		}
		spanned.ServeHTTP(w, r)
	})
}

// recoverPanics turns a panic in a handler into a 500 response and a log line.
func (a *API) recoverPanics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			p := recover()
			if p == nil {
				return
			}
			if p == http.ErrAbortHandler { // The handler is aborting the response on purpose.
				panic(p)
			}
			logPanic(a.logger, r, p)
			http.Error(w, "internal error", http.StatusInternalServerError)
		}()
		next.ServeHTTP(w, r)
	})
}

// logPanic must be called by the deferred function that has recovered p.
func logPanic(logger *slog.Logger, r *http.Request, p any) {
	logger.Error("Panic while serving a request",
		"client", r.RemoteAddr, "url", r.URL.String(), "err", p, "stack", string(debug.Stack()))
}

// withPath records the request path for the query log, before any prefix is stripped.
func withPath(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(httputil.ContextWithPath(r.Context(), r.URL.Path)))
	})
}

// withCORSAndCompression adds the middleware that Prometheus applies to all of its API handlers.
func (o *SiteOptions) withCORSAndCompression(next http.HandlerFunc) http.HandlerFunc {
	compressed := encoding.WithCompression(next)
	return func(w http.ResponseWriter, r *http.Request) {
		httputil.SetCORS(w, o.CORSOrigin, r)
		compressed(w, r)
	}
}

// handleOptions responds to OPTIONS requests outside /api/v1 with 200 and the allowed methods, as
// Prometheus's router does. http.ServeMux would respond with 405.
func handleOptions(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodOptions {
			w = &optionsWriter{ResponseWriter: w}
		}
		next.ServeHTTP(w, r)
	})
}

type optionsWriter struct {
	http.ResponseWriter
	allowed bool // A 405 was replaced with 200, so its body is discarded.
}

func (w *optionsWriter) WriteHeader(code int) {
	if code == http.StatusMethodNotAllowed {
		w.allowed, code = true, http.StatusOK
		w.Header().Del("Content-Type")
		w.Header().Add("Allow", http.MethodOptions)
	}
	w.ResponseWriter.WriteHeader(code)
}

func (w *optionsWriter) Write(b []byte) (int, error) {
	if w.allowed {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}

// read wraps a handler that reads stored data with the readiness check, the consistency level and
// memory admission.
func (a *API) read(kind string, next http.HandlerFunc) http.HandlerFunc {
	canWarn := strings.HasPrefix(kind, "/api/v1/")
	return a.gate.WhenReady(a.gate.WithConsistency(canWarn, a.admission.wrap(kind, httpapi.QueryText, next)))
}

// markCacheable lets a range query use the result cache, unless it asks for statistics, which must
// describe the evaluation of the whole query.
func markCacheable(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if httpapi.Form(r).Get("stats") == "" {
			r = r.WithContext(query.WithCacheable(r.Context()))
		}
		next(w, r)
	}
}
