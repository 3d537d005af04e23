// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// Limits of a request body. net/http limits the URL and the headers to 1 MiB, and a form to 10,000
// parameters.
const (
	smallBody  = 1 << 20
	mediumBody = 4 << 20
	largeBody  = 32 << 20
	// ownLimit leaves the limit to a handler that streams its body, or whose protocol has its own
	// format for errors.
	ownLimit = 0
)

// bodyRule describes the request body of a route.
type bodyRule struct {
	maxBytes int64
	// raw is set if the handler reads the body itself. The Content-Type cannot tell, because
	// curl --data-binary declares every body a form.
	raw bool
	// longParams may fill the body. All other parameters together are limited to smallBody.
	longParams []string
}

var (
	promQLBody = bodyRule{maxBytes: largeBody, longParams: []string{"query", "match[]"}}
	ownBody    = bodyRule{maxBytes: ownLimit, raw: true}
)

// bodyRules lists the exceptions from a small form, apart from the families in bodyRuleOf.
var bodyRules = map[string]bodyRule{
	"/api/v1/format_query":                     promQLBody,
	"/api/v1/parse_query":                      promQLBody,
	"/api/v1/admin/tsdb/delete_series":         promQLBody,
	"/api/v1/admin/tsdb/delete_series/preview": promQLBody,

	"/api/v1/admin/bucket/inherit":                 {maxBytes: largeBody, longParams: []string{"deletes"}},
	"/api/v1/admin/rules/backfill":                 {maxBytes: largeBody, longParams: []string{"rules"}},
	"/api/v1/status/metric_names_stats/drop_rules": {maxBytes: mediumBody, longParams: []string{"metric[]"}},

	"/api/v1/read":        {maxBytes: largeBody, raw: true},
	"/debug/pprof/symbol": {maxBytes: mediumBody, raw: true},

	"/api/v1/admin/config/override":         ownBody,
	"/api/v1/admin/config/override/preview": ownBody,
	"/api/v1/admin/config/preview":          ownBody,
	"/api/v1/admin/config/push":             ownBody,
	"/api/v1/admin/rule_groups/restore":     ownBody,
	"/api/v1/admin/tsdb/import":             ownBody,
	"/api/v1/admin/tsdb/restore_metadata":   ownBody,
	"/api/v1/import/prometheus":             ownBody,
	"/api/v1/otlp/v1/metrics":               ownBody,
	"/api/v1/rule_groups":                   ownBody,
	"/api/v1/write":                         ownBody,
}

// bodyRuleOf returns the rule of a path without the route prefix.
func bodyRuleOf(path string) bodyRule {
	rule, listed := bodyRules[path]
	switch {
	case listed:
		return rule
	case slices.Contains(readRoutes, strings.TrimPrefix(path, "/api/v1")), strings.HasPrefix(path, "/api/v1/label/"):
		return promQLBody
	case strings.HasPrefix(path, admin.GatewayPath), strings.HasPrefix(strings.TrimPrefix(path, mimirPrefix), rulerConfigPath):
		return ownBody
	}
	return bodyRule{maxBytes: smallBody}
}

// checkParams returns an error if the parameters are too large for a handler to parse or to quote.
func (b bodyRule) checkParams(form url.Values) error {
	total := 0
	for name, values := range form {
		if slices.Contains(b.longParams, name) {
			continue
		}
		for _, value := range values {
			total += len(name) + len(value)
		}
		if total > smallBody {
			return httpapi.TooLarge(fmt.Errorf("with %.100q, the parameters exceed the limit of %d bytes", name, smallBody))
		}
	}
	if err := syntax.CheckSize(slices.Concat(form["query"], form["match[]"])...); err != nil {
		return httpapi.TooLarge(err)
	}
	if err := checkRegexps(form); err != nil {
		return httpapi.BadData(err)
	}
	return nil
}

// checkRegexps returns an error if the regular expressions in the parameters of any route are too
// large to compile.
func checkRegexps(form url.Values) error {
	var expansion syntax.Expansion
	for _, text := range slices.Concat(form["query"], form["match[]"], form["match"], form["match_target"]) {
		expansion.AddQuery(text)
	}
	for _, pattern := range slices.Concat(form["match_pattern"], form["metric_name_pattern"]) {
		if err := syntax.CheckRegexp(pattern); err != nil {
			return err
		}
		expansion.AddPattern(pattern)
	}
	return expansion.Check()
}
