// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package deny defines the rules with which an operator drops incoming samples or refuses queries,
// and matches series and queries against them.
//
// Each rule has a key of its own in the replicated key-value store, and never changes, so concurrent
// changes cannot lose a rule. The node that receives a sample or a query enforces the rules, by its
// own clock. The state machine's Apply ignores them, so an expiry needs no log entry.
//
// A rule for samples applies to scrapes, remote write, OTLP and text pushes, and drops exemplars
// too. It spares up and the scrape_* series, the results of rules, imports and restores. Dropped
// samples still count against sample_limit, and take memory in the scrape cache.
//
// Rules stay in force without a quorum. Backups do not include them.
package deny

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

const (
	// MaxRules limits the rules in force. Rules that are added through different nodes at the same
	// moment can exceed it, by one for each further node.
	MaxRules = 200
	// DefaultDuration and MaxDuration are the default and the limit for the lifetime of a rule.
	DefaultDuration = time.Hour
	MaxDuration     = 30 * 24 * time.Hour

	maxTextBytes = 1024
)

// Stored holds the rules by their IDs.
var Stored = kv.BindMap(kv.DenyRules, kv.Codec[Rule]{Encode: encodeRule, Decode: decodeRule})

// Target is the subject of a rule. Exactly one field is set.
type Target struct {
	// Selector matches the series whose samples are dropped.
	Selector string `json:"selector"`
	// Query is a query that is refused in every layout.
	Query string `json:"query"`
	// Pattern is a regular expression that matches any part of the text of a refused query.
	Pattern string `json:"pattern"`
	// Dashboard is the UID of the Grafana dashboard whose queries are refused.
	Dashboard string `json:"dashboard"`
}

// Rule is a deny rule, as it is stored and as the API returns it.
type Rule struct {
	ID string `json:"id"`
	Target
	Reason  string    `json:"reason"`
	AddedBy string    `json:"added_by"`
	Added   time.Time `json:"added"`
	Expires time.Time `json:"expires"`

	migrated string // Replaces Pattern as the expression, if an earlier release has stored the rule.
}

// Check returns an error if a text of the rule is too long, or the rule does not have one target.
func (r *Rule) Check() error {
	if len(r.Query) > querystats.MaxWholeBytes || !utf8.ValidString(r.Query) {
		return fmt.Errorf("the query must be valid UTF-8 of at most %d KiB; use --pattern for a longer one", querystats.MaxWholeBytes>>10)
	}
	for _, text := range []string{r.Selector, r.Pattern, r.Dashboard, r.Reason} {
		if len(text) > maxTextBytes || !utf8.ValidString(text) {
			return fmt.Errorf("%.40q must be valid UTF-8 of at most %d bytes; only --query takes a longer text", text, maxTextBytes)
		}
	}
	targets := slices.DeleteFunc([]string{r.Selector, r.Query, r.Pattern, r.Dashboard}, func(s string) bool { return s == "" })
	if len(targets) != 1 {
		return errors.New("provide exactly one of a selector, a query, a pattern and a dashboard")
	}
	return nil
}

// Compiled is a Rule that is ready for matching.
type Compiled struct {
	Matchers  []*labels.Matcher // Nil unless the target is a selector.
	pattern   *regexp.Regexp
	dashboard string
}

// Expression returns the regular expression that matches the text of the refused queries. It is
// empty for a selector and a dashboard.
func (r *Rule) Expression() (string, error) {
	if r.Query != "" {
		return queryExpression(r.Query)
	}
	return cmp.Or(r.migrated, r.Pattern), nil
}

// Compile prepares the rule for matching.
func (r *Rule) Compile() (c Compiled, err error) {
	if r.Selector != "" {
		c.Matchers, err = parser.NewParser(parser.Options{}).ParseMetricSelector(r.Selector)
		if err == nil && len(c.Matchers) == 0 {
			err = errors.New("the selector has no matcher")
		}
		return c, err
	}
	c.dashboard = r.Dashboard
	expression, err := r.Expression()
	if expression != "" {
		c.pattern, err = regexp.Compile("(?s)" + expression) // Queries often span several lines.
	}
	return c, err
}

// MatchesQuery reports whether the rule refuses a client's read. The arguments are those that package
// querystats lists.
//
// Patterns and queries spare the reads that copy data, because backups and other servers would get
// gaps.
func (c Compiled) MatchesQuery(kind, text, dashboard string) bool {
	if c.pattern == nil {
		return dashboard != "" && c.dashboard == dashboard
	}
	copiesData := kind == "/api/v1/read" || kind == "/api/v1/query_exemplars" || kind == "/federate" ||
		strings.HasPrefix(kind, "/thanos.Store/")
	return text != "" && !copiesData && c.pattern.MatchString(text)
}

// IsUnspecific reports whether the target matches series or queries that it does not name, as
// {job=~".+"}, {job!="api"} and the pattern "." do. It tries examples that no user would name.
func (c Compiled) IsUnspecific() bool {
	if c.pattern != nil {
		return c.pattern.MatchString("up") && c.pattern.MatchString("sum(x_0)")
	}
	example := labels.FromStrings("__name__", "zq_0", "job", "zq_0", "instance", "zq_0")
	return c.Matchers != nil && labels.Selector(c.Matchers).Matches(example)
}

// Expired returns the deletions of the stored rules that have expired at now.
func Expired(r kv.Reader, now time.Time) (c kv.Changes) {
	for _, item := range Stored.List(r) {
		if !now.Before(item.Value.Expires) {
			Stored.Delete(&c, item.ID)
		}
	}
	return c
}
