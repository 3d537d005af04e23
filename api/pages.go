// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/template"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/query/syntax"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
	"github.com/deucaliondb/deucalion/ui"
)

// PageOptions configures the web UI and the console templates.
type PageOptions struct {
	Title string
	// UserAssets is a directory of static files served under /user. Optional.
	UserAssets string
	// ConsoleTemplates is the directory of console templates; if it is empty, consoles are
	// disabled. ConsoleLibraries is the directory of the *.lib files that the templates may use.
	ConsoleTemplates, ConsoleLibraries string
}

// pagePaths are the paths of the web UI. They include all paths of Prometheus's UI, because alerts
// and dashboards link to them.
var pagePaths = [...]string{
	"/query", "/alerts", "/rules", "/backfill", "/tsdb-status", "/config", "/flags",
	"/service-discovery", "/alertmanager-discovery", "/status", "/targets",
	"/cardinality", "/cluster", "/deny-rules", "/explore", "/metric-usage", "/queries",
}

// pages serves the web UI and the console templates.
type pages struct {
	opts    PageOptions
	site    *SiteOptions
	metrics *metrics

	// The console templates need the rest.
	fsm            *fsm.FSM
	engine         promql.QueryEngine
	source         storage.Queryable
	externalLabels func() labels.Labels
}

func (a *pages) routes(mux router, prefix string) {
	handle := func(path, name string, h http.HandlerFunc) {
		mux.Handle("GET "+prefix+path, a.metrics.instrument(name, h))
	}
	page := ui.New(ui.Options{Title: a.opts.Title, Consoles: a.consolesPath()})
	for _, path := range pagePaths {
		handle(path, path, page.Index)
	}
	handle("/assets/{file}", "/assets/*filepath", page.Asset)
	handle("/{$}", "/", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, a.site.ExternalURL.Path+"/query", http.StatusFound)
	})
	toQueryPage := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, a.site.ExternalURL.Path+"/query?"+r.URL.RawQuery, http.StatusFound)
	}
	handle("/graph", "/graph", toQueryPage)
	handle("/graph/{$}", "/graph", toQueryPage)
	if dir := a.opts.UserAssets; dir != "" {
		handle("/user/", "/user/*filepath", http.StripPrefix(prefix+"/user", http.FileServer(http.Dir(dir))).ServeHTTP)
	}
	if prefix != "" {
		mux.Handle("GET /{$}", http.RedirectHandler(prefix+"/", http.StatusFound))
	}
}

// consolesPath returns the path of the console start page, which it locates as Prometheus does, or
// "" if there is none.
func (a *pages) consolesPath() string {
	opts := a.opts
	if opts.ConsoleTemplates == "" {
		return ""
	}
	for _, start := range []struct{ dir, path string }{{opts.ConsoleTemplates, "consoles"}, {opts.UserAssets, "user"}} {
		if _, err := os.Stat(filepath.Join(start.dir, "index.html")); start.dir != "" && err == nil {
			return start.path + "/index.html"
		}
	}
	return ""
}

// consolePreamble defines the variables that Prometheus's console templates use.
const consolePreamble = "{{$rawParams := .RawParams }}{{$params := .Params}}{{$path := .Path}}{{$externalLabels := .ExternalLabels}}"

type consoleData struct {
	RawParams      url.Values
	Params         map[string]string // first value of each parameter
	Path           string
	ExternalLabels map[string]string
}

// console renders a console template with Prometheus's template language.
func (a *pages) console(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("path")
	text, err := readFile(a.opts.ConsoleTemplates, name)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	raw, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	data := consoleData{raw, map[string]string{}, strings.TrimLeft(name, "/"), a.externalLabels().Map()}
	for key, values := range raw {
		data.Params[key] = values[0]
	}
	libraries, err := filepath.Glob(filepath.Join(a.opts.ConsoleLibraries, "*.lib"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	ctx := seriesutil.WithFlags(httputil.ContextFromRequest(r.Context(), r), seriesutil.WarningsIgnored)
	page := template.NewTemplateExpander(
		ctx, consolePreamble+string(text), "__console_/"+name, data, model.Now(),
		a.consoleQuery, a.site.ExternalURL, nil,
	)
	result, err := page.ExpandHTML(libraries)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = io.WriteString(w, result) // This fails only if the client has disconnected.
}

// consoleQuery evaluates a query of a console, which may contain the parameters of the request.
func (a *pages) consoleQuery(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	if err := syntax.CheckExpansion(text); err != nil {
		return nil, err
	}
	rule := a.fsm.DenyRules().MatchQuery("/consoles", text, "")
	if rule != nil {
		return nil, rule.Refuse()
	}
	return rules.EngineQueryFunc(a.engine, a.source)(ctx, text, at)
}

// readFile reads the named file in dir. It uses http.Dir to prevent path traversal.
func readFile(dir, name string) ([]byte, error) {
	f, err := http.Dir(dir).Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
