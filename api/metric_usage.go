// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/query/usage"
)

const (
	metricUsagePath   = "/status/metric_names_stats"
	dropRulesPath     = metricUsagePath + "/drop_rules"
	defaultUsageLimit = "1000"
)

var errNoUsage = httpapi.Error{Err: errors.New("this server does not record the usage of metrics"), Code: http.StatusNotImplemented}

// metricUsage serves the reports of package usage.
type metricUsage struct {
	tracker          *usage.Tracker // may be nil
	nodes            *fanout.Nodes
	ruler            Ruler
	parser           parser.Parser
	prometheusConfig func() config.Config
}

func (a *metricUsage) report(w http.ResponseWriter, r *http.Request) {
	filter, err := parseUsageFilter(r)
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	snapshot, err := a.gather(r.Context())
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	report := snapshot.Report(filter)
	httpapi.Respond(w, report, report.Warnings...)
}

func parseUsageFilter(r *http.Request) (f usage.Filter, err error) {
	f.Limit, err = strconv.Atoi(cmp.Or(r.FormValue("limit"), defaultUsageLimit))
	if err != nil || f.Limit < 0 {
		return f, errors.New(`invalid parameter "limit": must be a positive integer, or 0 for no limit`)
	}
	switch r.FormValue("le") {
	case "", "-1":
	case "0":
		f.NeverUsed = true
	default:
		return f, errors.New(`invalid parameter "le": only 0 is supported, because uses are not counted; see also unused_for`)
	}
	if text := r.FormValue("unused_for"); text != "" {
		d, err := model.ParseDuration(text)
		if err != nil || d <= 0 {
			return f, fmt.Errorf(`invalid parameter "unused_for": %q is not a positive duration such as 30d`, text)
		}
		f.UnusedFor = time.Duration(d)
	}
	f.Name, err = regexp.Compile(r.FormValue("match_pattern")) // checkRegexps has limited its size.
	if err != nil {
		return f, fmt.Errorf(`invalid parameter "match_pattern": %w`, err)
	}
	return f, nil
}

func (a *metricUsage) dropRules(w http.ResponseWriter, r *http.Request) {
	names := httpapi.Form(r)["metric[]"]
	rules, err := usage.NewDropRules(names)
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(fmt.Errorf(`invalid parameter "metric[]": %w`, err)))
		return
	}
	snapshot, err := a.gather(r.Context())
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	rules.Warnings = snapshot.DropWarnings(names)
	httpapi.Respond(w, rules, rules.Warnings...)
}

func (a *metricUsage) gather(ctx context.Context) (*usage.Snapshot, error) {
	if a.tracker == nil {
		return nil, errNoUsage
	}
	return a.tracker.Gather(ctx, func(ctx context.Context, id string) (node usage.NodeUsage, err error) {
		data, err := a.nodes.Fetch(ctx, id, protocol.MetricUsageRoute, "")
		if err == nil {
			err = json.Unmarshal(data, &node)
		}
		return node, err
	})
}

// serveLocal serves this node's part of a report to another node.
func (a *metricUsage) serveLocal(w http.ResponseWriter, r *http.Request) {
	if a.tracker == nil {
		httpapi.RespondError(w, errNoUsage)
		return
	}
	var loaded []rules.Rule
	for _, g := range a.ruler.RuleGroups() {
		loaded = append(loaded, g.Rules()...)
	}
	uses, err := a.tracker.Recent(r.Context(), loaded)
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	httpapi.Respond(w, usage.NodeUsage{LastUses: uses, RemoteWrite: len(a.prometheusConfig().RemoteWriteConfigs) > 0})
}

// recordLookups records the selectors of the routes that return labels or exemplars. Listing the
// names of metrics does not use them. next reports invalid selectors. On the other routes, the
// engine records the selectors, and only needs to know the sender.
func (a *metricUsage) recordLookups(path string, next http.HandlerFunc) http.HandlerFunc {
	isLookup := path == "/query_exemplars" || slices.Contains(labelRoutes, path) && path != "/search/metric_names"
	if !isLookup {
		return markSavedQueries(next)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		texts := httpapi.Form(r)["match[]"]
		switch {
		case path == "/query_exemplars":
			texts = r.Form["query"]
		case cmp.Or(route.Param(r.Context(), "name"), r.Form.Get("label")) == model.MetricNameLabel:
			texts = nil
		}
		for _, text := range texts {
			if expr, err := a.parser.ParseExpr(text); err == nil {
				for _, selector := range parser.ExtractSelectors(expr) {
					a.tracker.RecordLookup(selector)
				}
			}
		}
		next(w, r)
	}
}

// markSavedQueries recognizes the queries of Grafana's dashboards and alert rules by their headers.
func markSavedQueries(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Dashboard-Uid") != "" || r.Header.Get("Fromalert") == "true" {
			r = r.WithContext(usage.WithSaved(r.Context()))
		}
		next(w, r)
	}
}
