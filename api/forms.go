// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"strings"
)

const (
	maxForm       = 32 << 20 // maximum size of a form, including its files
	maxFormMemory = 1 << 20  // Larger files, which no handler reads, are spilled to disk.
)

// hasForm reports whether the body of a request to path may be a form. path excludes the route
// prefix. The result is false for endpoints that read the body themselves. Their Content-Type
// cannot be trusted, because curl --data-binary declares every body a form.
func hasForm(path string) bool {
	switch path {
	case "/api/v1/write", "/api/v1/read", "/api/v1/otlp/v1/metrics", "/api/v1/admin/tsdb/import", "/debug/pprof/symbol",
		"/api/v1/rule_groups", "/api/v1/admin/rule_groups/restore":
		return false
	}
	return !strings.HasPrefix(path, gatewayPath) && !strings.HasPrefix(strings.TrimPrefix(path, mimirPrefix), rulerConfigPath)
}

// parseForms parses the parameters in the URL and the form body before any handler runs, and
// rejects malformed requests. Prometheus's handlers would ignore a parameter that they cannot
// parse, and so might return all series instead of the selected ones.
//
// It also removes the temporary files of multipart forms. net/http does this only for the original
// request, and handlers see copies of it.
func (a *API) parseForms(next http.Handler) http.Handler {
	prefix := a.cfg.Site.prefix()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := strings.TrimPrefix(r.URL.Path, prefix)
		if !hasForm(path) {
			r.Form = r.URL.Query()
			r.PostForm = url.Values{} // Keep ParseForm from reading the body.
			next.ServeHTTP(w, r)
			return
		}
		typ, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
		parse := r.ParseForm
		switch {
		case err == nil && typ == "multipart/form-data":
			defer a.removeFiles(r)
			parse = func() error { return r.ParseMultipartForm(maxFormMemory) }
		case r.Method == http.MethodDelete, !strings.HasPrefix(path, "/api/") && path != "/federate":
			// admin.guard parses the form of a DELETE request, and web pages parse their own URL
			// parameters.
			next.ServeHTTP(w, r)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if err := parse(); err != nil {
			respondError(w, apiError{error: fmt.Errorf("error parsing form values: %w", err), code: bodyErrorCode(err)})
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (a *API) removeFiles(r *http.Request) {
	if r.MultipartForm == nil {
		return
	}
	if err := r.MultipartForm.RemoveAll(); err != nil {
		a.logger.Warn("Failed to remove the temporary files of a multipart form", "err", err)
	}
}

// bodyErrorCode returns the HTTP status code for an error from reading the request body.
func bodyErrorCode(err error) int {
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusBadRequest
}
