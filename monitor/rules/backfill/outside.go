// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"maps"
	"slices"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// catalog finds recording rules by metric name. It parses the rules outside the backfill on demand,
// because a cluster may have thousands.
type catalog struct {
	global config.GlobalConfig
	parse  parser.Parser

	names    []string
	parsed   map[string][]*rule
	unparsed map[string][]definition
}

type definition struct {
	group *rulestore.Group
	rule  rulestore.Rule
}

func newCatalog(requested []*rule, others []rulestore.Group, global config.GlobalConfig, parse parser.Parser) *catalog {
	c := &catalog{global: global, parse: parse, parsed: map[string][]*rule{}, unparsed: map[string][]definition{}}
	for _, r := range requested {
		c.parsed[r.name], c.unparsed[r.name] = append(c.parsed[r.name], r), nil
	}
	for _, g := range others {
		for _, in := range g.Rules {
			if in.Record != "" {
				c.unparsed[in.Record] = append(c.unparsed[in.Record], definition{&g, in})
			}
		}
	}
	c.names = slices.Sorted(maps.Keys(c.unparsed))
	return c
}

// named returns the rules that record a metric. It omits invalid rules, which record nothing, and
// copies, such as the loaded version of a rule in the request's files.
func (c *catalog) named(name string) []*rule {
	for _, d := range c.unparsed[name] {
		r, err := newRule(*d.group, d.rule, c.global, c.parse)
		if err == nil && !slices.ContainsFunc(c.parsed[name], r.isCopyOf) {
			r.outside, r.stepwise = true, needsInstantQueries(r.expr)
			c.parsed[name] = append(c.parsed[name], r)
		}
	}
	delete(c.unparsed, name)
	return c.parsed[name]
}

func (r *rule) isCopyOf(other *rule) bool {
	isEdited := r.group == other.group && !other.outside
	return labels.Equal(r.labels, other.labels) && (r.text == other.text || isEdited)
}

// link finds the inputs of the selectors of r, and their inputs in turn.
func (c *catalog) link(r *rule) {
	if r.linked {
		return
	}
	r.linked = true
	own := r.selector()
	r.namesakes = c.named(r.name)
	r.shared = slices.ContainsFunc(r.namesakes, func(other *rule) bool { return other != r && other.mayMatch(own) })
	for _, rd := range r.reads {
		names := c.names
		if rd.metric() != "" {
			names = []string{rd.metric()}
		}
		for _, name := range names {
			if excludesMetric(rd.matchers, name) {
				continue
			}
			for _, input := range c.named(name) {
				if input.mayMatch(rd.matchers) {
					rd.inputs = append(rd.inputs, input)
					c.link(input)
				}
			}
		}
	}
}

// groupsToAdd returns the group of a rule that lacks history, and the other groups outside the
// backfill that it or the backfill reads, because their history may be missing at another time.
func (p *Plan) groupsToAdd(lacking *rule) (groups []rulestore.ID) {
	seen := map[*rule]bool{}
	for queue := append([]*rule{lacking}, p.rules...); len(queue) > 0; queue = queue[1:] {
		r := queue[0]
		if seen[r] {
			continue
		}
		seen[r] = true
		if r.outside && !slices.Contains(groups, r.group) {
			groups = append(groups, r.group)
		}
		for _, rd := range r.reads {
			if excludesMetric(rd.matchers, "") { // A selector without a name would add every group.
				queue = append(queue, rd.inputs...)
			}
		}
	}
	return groups
}
