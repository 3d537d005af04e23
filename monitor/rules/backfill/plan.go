// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// maxRules limits the analysis of the dependencies, which compares all pairs of rules.
const maxRules = 1000

// Plan holds recording rules and the order of their evaluation.
type Plan struct {
	Warnings []string

	rules []*rule
	// A stage is one rule, or rules that depend on each other. It comes after the stages it reads.
	stages [][]*rule
}

// rule is a recording rule. Durations are in milliseconds.
type rule struct {
	group            rulestore.ID
	name             string
	expr             parser.Expr
	text             string        // The formatted expr.
	labels           labels.Labels // Includes the name. An empty value removes a label.
	interval, offset int64
	limit            int

	reads      []*read
	needsInput bool // It returns nothing where its selectors find no samples.
	outside    bool // It is not part of the backfill.
	linked     bool // The inputs of reads are known.
	shared     bool // Another rule may record series that match its selector.

	namesakes []*rule // The known rules that record its metric, including itself.
	inputs    []*rule // The rules of the backfill whose results it may select.
	rank      int     // Orders the evaluations that are due at the same time.
	// stepwise is set if a range query could return other values than live evaluation.
	stepwise bool
	// skipsIdle is set if looking for times without input is safe, and cheaper than evaluating them.
	// It is unsafe if rules read each other in a cycle, or if the rule can return a result without
	// input, as absent(x) and "x or vector(0)" can.
	skipsIdle bool
}

// NewPlan validates the groups and orders their recording rules. The rules of the other
// groups are not backfilled, but must have the history that the backfill reads.
func NewPlan(groups []rulestore.Group, global config.GlobalConfig, parse parser.Parser, others ...rulestore.Group) (*Plan, error) {
	p, alerts := &Plan{}, 0
	for _, g := range groups {
		if len(g.Rules) == 0 {
			continue
		}
		if err := g.Validate(global.MetricNameValidationScheme, parse); err != nil {
			return nil, fmt.Errorf("%s: group %q: %w", g.Namespace, g.Name, err)
		}
		for _, in := range g.Rules {
			if in.Record == "" {
				alerts++
				continue
			}
			r, err := newRule(g, in, global, parse)
			if err != nil {
				return nil, fmt.Errorf("%s: group %q: rule %q: %w", g.Namespace, g.Name, in.Record, err)
			}
			p.rules = append(p.rules, r)
		}
	}
	switch {
	case len(p.rules) == 0:
		return nil, errors.New("the groups have no recording rules, and alerting rules cannot be backfilled")
	case len(p.rules) > maxRules:
		return nil, fmt.Errorf("the groups have %d recording rules, and the limit is %d; select fewer groups", len(p.rules), maxRules)
	case alerts > 0:
		p.Warnings = append(p.Warnings, "skipped "+english.Plural(alerts, "alerting rule", "")+", because only recording rules can be backfilled")
	}
	p.findInputs(newCatalog(p.rules, others, global, parse))
	p.rankRules()
	p.formStages()
	return p, nil
}

func newRule(g rulestore.Group, in rulestore.Rule, global config.GlobalConfig, parse parser.Parser) (*rule, error) {
	expr, err := parse.ParseExpr(in.Expr)
	if err != nil {
		return nil, err
	}
	if expr.Type() != parser.ValueTypeVector && expr.Type() != parser.ValueTypeScalar {
		return nil, fmt.Errorf("the expression returns a %s instead of an instant vector or a scalar", parser.DocumentedType(expr.Type()))
	}
	scratch, _ := parse.ParseExpr(in.Expr) // It has just been parsed.
	pairs := []string{model.MetricNameLabel, in.Record}
	for name, value := range in.Labels {
		pairs = append(pairs, name, value)
	}
	return &rule{
		group: g.ID, name: in.Record, expr: expr, labels: labels.FromStrings(pairs...), limit: g.Limit,
		text: expr.String(), reads: findReads(scratch), needsInput: needsInput(expr),
		interval: time.Duration(cmp.Or(g.Interval, global.EvaluationInterval)).Milliseconds(),
		offset:   time.Duration(*cmp.Or(g.QueryOffset, &global.RuleQueryOffset)).Milliseconds(),
	}, nil
}

// Fingerprint returns a hash of the rules and the ID of a cluster.
func (p *Plan) Fingerprint(clusterID string) string {
	h := sha256.New()
	for _, r := range p.rules {
		fmt.Fprintln(h, clusterID, r.group.Name, r.labels, r.text, r.interval, r.offset, r.limit)
	}
	return fmt.Sprintf("%.16x", h.Sum(nil))
}

func (p *Plan) findInputs(known *catalog) {
	for _, r := range p.rules {
		known.link(r)
		selectors := parser.ExtractSelectors(r.expr)
		for _, other := range p.rules {
			if slices.ContainsFunc(selectors, other.mayMatch) {
				r.inputs = append(r.inputs, other)
			}
		}
	}
}

// mayMatch reports whether a selector may match a result of r.
func (r *rule) mayMatch(selector []*labels.Matcher) bool { return mayMatch(r.labels, selector) }

// mayMatch reports whether a selector may match a series that has at least the given labels.
func mayMatch(ls labels.Labels, selector []*labels.Matcher) bool {
	return !slices.ContainsFunc(selector, func(m *labels.Matcher) bool { return ls.Has(m.Name) && !m.Matches(ls.Get(m.Name)) })
}

// mayRecord reports whether a series has the name and the labels of r.
func (r *rule) mayRecord(ls labels.Labels) bool {
	matches := true
	r.labels.Range(func(l labels.Label) { matches = matches && ls.Get(l.Name) == l.Value })
	return matches
}

// selector returns the matchers that all results of r satisfy.
func (r *rule) selector() []*labels.Matcher { return equalMatchers(r.labels) }

func equalMatchers(ls labels.Labels) (matchers []*labels.Matcher) {
	ls.Range(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	return matchers
}

// rankRules keeps the order within each group. Live groups run in no particular order, so it puts
// each group after those that it reads.
func (p *Plan) rankRules() {
	unranked, rank := map[rulestore.ID][]*rule{}, 0
	for _, r := range p.rules {
		unranked[r.group] = append(unranked[r.group], r)
	}
	var visit func([]*rule)
	visit = func(rules []*rule) {
		for _, r := range rules {
			group := unranked[r.group]
			delete(unranked, r.group)
			for _, member := range group {
				visit(member.inputs)
			}
			for _, member := range group {
				member.rank = rank
				rank++
			}
		}
	}
	visit(p.rules)
}

// lag returns the age that a sample of input must have for a live evaluation of r to see it.
func (r *rule) lag(input *rule) int64 {
	if input.rank >= r.rank {
		return input.offset - r.offset + 1
	}
	return input.offset - r.offset
}

// formStages finds the strongly connected components of the rules, with Tarjan's algorithm.
func (p *Plan) formStages() {
	var stack []*rule
	low := map[*rule]int{} // The lowest position in the stack that a rule reaches.
	var visit func(*rule) int
	visit = func(r *rule) int {
		if position, seen := low[r]; seen {
			return position
		}
		position := len(stack)
		low[r], stack = position, append(stack, r)
		for _, input := range r.inputs {
			low[r] = min(low[r], visit(input))
		}
		if low[r] == position {
			for _, member := range stack[position:] {
				low[member] = len(p.rules)
			}
			p.addStage(slices.Clone(stack[position:]))
			stack = stack[:position]
		}
		return low[r]
	}
	for _, r := range p.rules {
		visit(r)
	}
}

func (p *Plan) addStage(stage []*rule) {
	slices.SortFunc(stage, func(a, b *rule) int { return cmp.Or(cmp.Compare(a.offset, b.offset), cmp.Compare(a.rank, b.rank)) })
	for _, r := range stage {
		lags := slices.ContainsFunc(r.inputs, func(input *rule) bool { return r.lag(input) > 0 })
		r.stepwise = len(stage) > 1 || lags || needsInstantQueries(r.expr)
		// The other rules of a stage could add input to a time that has been searched.
		r.skipsIdle = r.stepwise && r.needsInput && len(stage) == 1
	}
	p.stages = append(p.stages, stage)
}

// rangeFunction matches the text, because the functions can also be part of durations.
var rangeFunction = regexp.MustCompile(`\b(start|end|range|step)\(\)`)

// needsInstantQueries reports whether e depends on the range of the query, may read samples after
// the evaluation time, or breaks ties by the order of the series, which is random in range queries.
func needsInstantQueries(e parser.Expr) bool {
	needs := rangeFunction.MatchString(e.String())
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		switch n := n.(type) {
		case *parser.VectorSelector:
			needs = needs || n.Timestamp != nil || n.OriginalOffset < 0 || n.OriginalOffsetExpr != nil || n.Smoothed
		case *parser.SubqueryExpr:
			needs = needs || n.Timestamp != nil || n.OriginalOffset < 0 || n.OriginalOffsetExpr != nil
		case *parser.AggregateExpr:
			needs = needs || n.Op == parser.TOPK || n.Op == parser.BOTTOMK || n.Op == parser.LIMITK
		}
		return nil
	})
	return needs
}
