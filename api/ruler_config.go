// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

const (
	rulerConfigPath = "/config/v1/rules"
	// mimirPrefix precedes rulerConfigPath in the requests of mimirtool.
	mimirPrefix = "/prometheus"
	// Grafana rejects a response whose content type does not contain "yaml".
	yamlContentType = "application/yaml"
)

// Grafana searches a 404 response for these texts. Without them, it concludes that the server has
// no rules API.
var (
	errNoRuleGroup  = httpapi.Error{Err: errors.New("group does not exist"), Code: http.StatusNotFound}
	errNoRuleGroups = httpapi.Error{Err: errors.New("no rule groups found"), Code: http.StatusNotFound}
)

// rulerConfig serves the stored rule groups with the ruler configuration API of Grafana Mimir.
// There are no tenants, so it ignores the header X-Scope-OrgID.
type rulerConfig struct {
	*ruleGroups
	metrics *metrics
}

// wrap returns a handler that serves the API, and passes all other requests to mux.
//
// The routes are not in an http.ServeMux, which redirects to the cleaned path: a request to delete
// the group "." would become a request to delete its namespace.
func (a rulerConfig) wrap(mux router, prefix string) http.Handler {
	var next http.Handler = mux.mux
	for _, path := range []string{rulerConfigPath, mimirPrefix + rulerConfigPath} {
		base, other := prefix+path, next
		*mux.paths = append(*mux.paths, base, base+"/")
		serve := a.metrics.instrument(path, a.site.withCORSAndCompression(a.gate.WhenReady(func(w http.ResponseWriter, r *http.Request) {
			names, _ := segmentsAfter(r.URL, base)
			if err := a.serve(w, r, names); err != nil {
				respondPlainError(w, classifyRuleError(err))
			}
		})))
		next = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, ok := segmentsAfter(r.URL, base); ok {
				serve(w, r)
			} else {
				other.ServeHTTP(w, r)
			}
		})
	}
	return next
}

// segmentsAfter returns the decoded segments of u's path that follow base, and whether the path
// starts with base. An escaped slash is part of its segment.
func segmentsAfter(u *url.URL, base string) ([]string, bool) {
	if !strings.HasPrefix(u.Path, base) {
		return nil, false
	}
	// EscapedPath alone would turn %2F into a separator if the client has left a letter unescaped.
	segments := strings.Split(cmp.Or(u.RawPath, u.EscapedPath()), "/")
	for i, s := range segments {
		segments[i], _ = url.PathUnescape(s) // net/http has rejected invalid escapes.
	}
	want := strings.Split(base, "/")
	if len(segments) < len(want) || !slices.Equal(segments[:len(want)], want) {
		return nil, false
	}
	return segments[len(want):], true
}

// serve serves a request whose path ends with names: nothing, a namespace, or also a group.
func (a rulerConfig) serve(w http.ResponseWriter, r *http.Request, names []string) error {
	w.Header().Set(httpapi.HeaderNode, a.id)
	if !a.opts.Enable {
		return errRulesAPIDisabled
	}
	// A trailing slash may be an empty name, which must not widen a deletion to the namespace.
	trailingSlash := len(names) > 0 && names[len(names)-1] == ""
	if trailingSlash && r.Method != http.MethodDelete {
		names = names[:len(names)-1]
	}
	if len(names) > 2 || slices.Contains(names, "") {
		return httpapi.BadData(errors.New("the path must end with /{namespace} or /{namespace}/{group}; escape a slash in a name as %2F"))
	}
	allowed := [][]string{{"GET", "HEAD"}, {"GET", "HEAD", "POST", "DELETE"}, {"GET", "HEAD", "DELETE"}}[len(names)]
	if !slices.Contains(allowed, r.Method) {
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		return httpapi.Error{Code: http.StatusMethodNotAllowed, Err: fmt.Errorf(
			"method not allowed; to set a group, POST it to %s/{namespace}, with a slash in the namespace escaped as %%2F", rulerConfigPath)}
	}
	names = append(names, "", "")
	id := rulestore.ID{Namespace: names[0], Name: names[1]}
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return a.get(w, r, id)
	}
	if err := a.rejectFileEdit(r, id.Namespace); err != nil {
		return err
	}
	if r.Method == http.MethodPost {
		return a.set(w, r, id.Namespace)
	}
	return a.delete(w, r, id)
}

// get serves a group, or a listing if id has no name. As in Mimir, a listing may be empty.
func (a rulerConfig) get(w http.ResponseWriter, r *http.Request, id rulestore.ID) error {
	if err := a.awaitGroups(r); err != nil {
		return err
	}
	groups, err := a.visibleGroups(r, id)
	if err != nil {
		return err
	}
	if id.Name != "" && len(groups) == 0 {
		return errNoRuleGroup
	}
	w.Header().Set("Content-Type", yamlContentType)
	// The writes fail only if the client has disconnected.
	if id.Name == "" {
		_ = rulestore.WriteYAML(w, groups)
	} else {
		_, _ = w.Write(groups[0].YAML())
	}
	return nil
}

// set ignores the content type, because neither Grafana nor mimirtool sends one.
func (a rulerConfig) set(w http.ResponseWriter, r *http.Request, namespace string) error {
	body, err := httpapi.ReadBody(w, r, rulestore.MaxGroupBytes)
	if err != nil {
		return err
	}
	g, err := a.parse(r.Context(), namespace, body)
	if err != nil {
		return err
	}
	if err := a.opts.Store.Apply(r.Context(), rulestore.Change{Set: []rulestore.Group{g}}); err != nil {
		return err
	}
	respondAccepted(w)
	return nil
}

func (a rulerConfig) parse(ctx context.Context, namespace string, body []byte) (g rulestore.Group, err error) {
	if err := a.awaitParser(ctx); err != nil {
		return g, err
	}
	defer a.parsers.Done()
	if g, err = rulestore.Parse(namespace, body); err != nil {
		return g, fmt.Errorf("%w: %w", rulestore.ErrInvalid, err)
	}
	return g, nil
}

func (a rulerConfig) delete(w http.ResponseWriter, r *http.Request, id rulestore.ID) error {
	switch err := a.opts.Store.Delete(r.Context(), id); {
	case errors.Is(err, rulestore.ErrNotFound) && id.Name == "":
		return errNoRuleGroups
	case errors.Is(err, rulestore.ErrNotFound):
		return errNoRuleGroup
	case err != nil:
		return err
	}
	respondAccepted(w)
	return nil
}

// respondAccepted acknowledges a committed change. Grafana requires a JSON object in the body.
func respondAccepted(w http.ResponseWriter) {
	httpapi.WriteJSON(w, http.StatusAccepted, httpapi.Envelope{Status: "success"})
}

// respondPlainError is like httpapi.RespondError, but sends plain text, which the clients show as
// it is.
func respondPlainError(w http.ResponseWriter, err error) {
	f := httpapi.Classify(err)
	if f.RetryAfter != "" {
		w.Header().Set("Retry-After", f.RetryAfter)
	}
	// http.Error would drop the Content-Encoding of a compressed response.
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(f.Code)
	fmt.Fprintln(w, err)
}
