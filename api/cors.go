// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
)

var errCrossOrigin = errors.New("cross-origin request rejected because it would modify the server: allow the origin with " +
	"--web.cors.origin, or set --web.external-url if this server is behind a proxy")

// readOnlyPostRoutes are the /api/v1 routes for which POST has no side effects. Browser clients,
// including Grafana, use POST for long queries.
var readOnlyPostRoutes = [...]string{
	"query", "query_range", "query_exemplars", "format_query", "parse_query", "labels", "series", "read",
	"search/", "query_cost", "query_range_cost",
}

// rejectCrossOrigin protects against cross-site request forgery: a page on another site must not
// modify the server through a browser that can reach it and has stored credentials. Clients other
// than browsers are unaffected, because they do not send the headers that identify the origin.
func (a *API) rejectCrossOrigin(next http.Handler) http.Handler {
	protection := http.NewCrossOriginProtection()
	for _, route := range readOnlyPostRoutes {
		protection.AddInsecureBypassPattern("POST " + a.site.prefix() + "/api/v1/" + route)
	}
	own := originOf(a.site.ExternalURL)
	allowed := a.site.CORSOrigin
	// This is true for the default value.
	allowsAny := allowed.MatchString("http://unnamed.invalid") || allowed.MatchString("https://unnamed.invalid")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin := r.Header.Get("Origin")
		trusted := origin != "" && (origin == own || !allowsAny && allowed.MatchString(origin))
		if !trusted && protection.Check(r) != nil {
			httputil.SetCORS(w, a.site.CORSOrigin, r) // Let the page read the error.
			httpapi.RespondError(w, httpapi.Error{Err: errCrossOrigin, Code: http.StatusForbidden})
			return
		}
		next.ServeHTTP(w, r)
	})
}

// originOf returns the Origin header that browsers send for pages under u.
func originOf(u *url.URL) string {
	host := strings.TrimSuffix(strings.ToLower(u.Host), map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
	return u.Scheme + "://" + host
}

// exposeHeaders adds the X-Deucalion headers to the CORS lists of allowed and exposed headers. It
// does so just before the header is written, because Prometheus's handlers overwrite these lists.
func exposeHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(&corsWriter{ResponseWriter: w}, r)
	})
}

type corsWriter struct {
	http.ResponseWriter
	wrote bool
}

var _ http.Flusher = (*corsWriter)(nil)

func (w *corsWriter) WriteHeader(code int) {
	if !w.wrote {
		w.wrote = true
		appendHeader(w.Header(), "Access-Control-Expose-Headers", httpapi.HeaderIndex+", "+httpapi.HeaderNode)
		appendHeader(w.Header(), "Access-Control-Allow-Headers", readgate.HeaderConsistency+", "+readgate.HeaderMinIndex)
	}
	w.ResponseWriter.WriteHeader(code)
}

func (w *corsWriter) Write(b []byte) (int, error) {
	if !w.wrote {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(b)
}

// Flush implements http.Flusher, which streamed remote read and live notifications require.
func (w *corsWriter) Flush() {
	if !w.wrote {
		w.WriteHeader(http.StatusOK)
	}
	_ = http.NewResponseController(w.ResponseWriter).Flush() // The next Write reports any error.
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *corsWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// appendHeader appends to a header if it is set. Prometheus sets no CORS headers for requests
// without an Origin.
func appendHeader(h http.Header, name, more string) {
	if v := h.Get(name); v != "" {
		h.Set(name, v+", "+more)
	}
}
