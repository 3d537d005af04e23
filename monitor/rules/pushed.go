// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/kv"
	own "github.com/deucaliondb/deucalion/storage"
)

// seriesLifetime is how long the cluster normally remembers who wrote an idle series.
const seriesLifetime = 70 * time.Minute

// PushState is the part of *fsm.FSM that tells which series are pushed. The methods are documented there.
type PushState interface {
	kv.Reader
	storage.Queryable
	HasPushedSeries() bool
	NewestSample(labels.Labels) (t int64, pushed bool)
}

// pushedReaders chooses the rules to pause and to compare, for one outage and one set of groups. It
// reads each selector only when a rule needs it, so that no group waits for the others. A rule that
// runs is never paused later. Safe for concurrent use.
type pushedReaders struct {
	*ruleGraph
	term  *term
	since time.Time // The start of the outage.
	// earlier is the result of term.outagesJustBefore.
	earlier   outage
	createdAt time.Time
	estimates *estimates
	// forgottenArePushed is set if the outage was long enough to make pushed series idle.
	forgottenArePushed bool

	origins  sync.Map // Maps the text of a selector to its origin.
	decided  sync.Map // Maps a rule to whether it is paused.
	affected sync.Map // Maps a rule to whether it is paused or compared.
}

// origin says who has written the series of a selector.
type origin struct {
	pushed, scraped bool
	rules           map[rules.Rule]bool
}

// newPushedReaders keeps the estimates of previous, which may be nil, if that is for the same
// outage.
func newPushedReaders(t *term, graph *ruleGraph, since time.Time, forgottenArePushed bool, previous *pushedReaders) *pushedReaders {
	p := &pushedReaders{
		ruleGraph: graph, term: t, since: since, earlier: t.outagesJustBefore(since), createdAt: time.Now(),
		forgottenArePushed: forgottenArePushed, estimates: &estimates{byRule: map[rules.Rule]*ruleEstimates{}},
	}
	if previous != nil && previous.since.Equal(since) {
		p.estimates = previous.estimates
		p.estimates.retain(p.groupOf)
	}
	return p
}

// compares reports whether a rule reads pushed series, also indirectly, and is not paused.
func (p *pushedReaders) compares(rule rules.Rule) bool { return p.affects(rule) && !p.pauses(rule) }

// affects reports whether a rule reads pushed series, also through other rules.
func (p *pushedReaders) affects(rule rules.Rule) bool {
	visited := map[rules.Rule]bool{}
	var search func(rules.Rule) bool
	search = func(r rules.Rule) bool {
		if affected, ok := p.affected.Load(r); ok {
			return affected.(bool)
		}
		if visited[r] {
			return false
		}
		visited[r] = true
		readsPushed := slices.ContainsFunc(selectorsOf(r.Query()), func(s labels.Selector) bool { return p.originOf(s).pushed })
		return readsPushed || slices.ContainsFunc(p.inputsOf(r), search)
	}
	affected, _ := p.affected.LoadOrStore(rule, search(rule))
	return affected.(bool)
}

// awaitsEstimates reports whether a compared rule skips a slot, because another one has yet to
// provide its estimates. The rule would see only the gap in those series.
func (p *pushedReaders) awaitsEstimates(rule rules.Rule, e *evaluation) bool {
	at := e.slot.Add(-e.state.group.QueryOffset()).UnixMilli()
	return time.Since(p.createdAt) < failoverTime && slices.ContainsFunc(p.inputsOf(rule), func(input rules.Rule) bool {
		g := p.groupOf[input]
		runsFirst := g == e.state.group && !e.skipped[input] && slices.Index(g.Rules(), input) <= slices.Index(g.Rules(), rule)
		hasGap := g.EvalTimestamp(e.slot.UnixNano()).After(p.earlier.From.Add(heartbeatInterval))
		return !runsFirst && hasGap && !p.estimates.has(input, at) && p.compares(input)
	})
}

// pauses reports whether a rule reads only stalled series, or has no result without them.
func (p *pushedReaders) pauses(rule rules.Rule) bool {
	paused, known := p.decided.Load(rule)
	if !known {
		paused, _ = p.decided.LoadOrStore(rule, p.search(rule, map[rules.Rule]bool{}))
	}
	return paused.(bool)
}

// search implements pauses. visited holds the results so far, in which an unfinished rule counts as
// not paused, because rules can read their own results.
func (p *pushedReaders) search(rule rules.Rule, visited map[rules.Rule]bool) bool {
	if paused, ok := visited[rule]; ok {
		return paused
	}
	visited[rule] = false
	isStalled := func(selector labels.Selector) bool {
		o := p.originOf(selector)
		if o.scraped {
			return false
		}
		for writer := range o.rules {
			if !p.search(writer, visited) {
				return false
			}
		}
		return o.pushed || len(o.rules) > 0
	}
	selectors := selectorsOf(rule.Query())
	readsCurrent := slices.ContainsFunc(selectors, func(s labels.Selector) bool { return !isStalled(s) })
	visited[rule] = len(selectors) > 0 && !readsCurrent || isEmptyWithout(rule.Query(), isStalled)
	return visited[rule]
}

// isEmptyWithout reports whether an expression has no result if the given selectors match nothing.
func isEmptyWithout(node parser.Node, isStalled func(labels.Selector) bool) bool {
	isEmpty := func(child parser.Node) bool { return isEmptyWithout(child, isStalled) }
	switch n := node.(type) {
	case *parser.VectorSelector:
		return isStalled(n.LabelMatchers)
	case *parser.BinaryExpr:
		switch n.Op {
		case parser.LOR:
			return isEmpty(n.LHS) && isEmpty(n.RHS)
		case parser.LUNLESS:
			return isEmpty(n.LHS)
		}
	case *parser.Call:
		switch n.Func.Name {
		case "absent", "absent_over_time", "scalar":
			return false
		case "info": // Its results would lack their labels.
			return isEmpty(n.Args[0]) || isStalled(labels.Selector{})
		}
	}
	return slices.ContainsFunc(parser.Children(node), isEmpty)
}

// resumeIfScraped ends the pause of a rule on an island if its selectors have come to match scraped
// series, because a target may expose a metric only once it fails. It costs less than the rule would.
func (p *pushedReaders) resumeIfScraped(ctx context.Context, rule rules.Rule) {
	if !p.pauses(rule) {
		return
	}
	for _, selector := range selectorsOf(rule.Query()) {
		o := p.originOf(selector)
		if !o.pushed || o.scraped {
			continue
		}
		selector = orTargetInfo(selector)
		scraped, err := p.matchesNewScrape(ctx, selector)
		failed := err != nil && ctx.Err() == nil
		if failed {
			p.reportUnknownOrigin(selector, err)
		}
		if scraped || failed {
			o.scraped = true
			p.origins.Store(fmt.Sprint(selector), o)
		}
	}
	p.decided.Store(rule, p.search(rule, map[rules.Rule]bool{}))
}

// matchesNewScrape reports whether a selector matches a sample that was scraped during the outage.
func (p *pushedReaders) matchesNewScrape(ctx context.Context, selector labels.Selector) (_ bool, err error) {
	now := time.Now()
	hints := &storage.SelectHints{Start: later(p.since, now.Add(-seriesLifetime)).UnixMilli(), End: now.UnixMilli()}
	q, err := p.term.ruler.opts.Source.Querier(hints.Start, hints.End)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(ctx, false, hints, selector...)
	for set.Next() {
		ls := set.At().Labels()
		_, pushed := p.term.ruler.opts.Pushes.NewestSample(ls)
		if !pushed && len(p.writersOf(ls)) == 0 && set.At().Iterator(nil).Seek(hints.Start) != chunkenc.ValNone {
			return true, nil
		}
	}
	return false, set.Err()
}

// precedesInputs reports whether a rule reads, also indirectly, a paused rule whose last slot before
// the end of the pause is later than its own. At its own slot, it would see only their gap.
func (p *pushedReaders) precedesInputs(rule rules.Rule, pauseEnd time.Time, visited map[rules.Rule]bool) bool {
	visited[rule] = true
	slotOf := func(r rules.Rule) time.Time { return p.groupOf[r].EvalTimestamp(pauseEnd.UnixNano()) }
	if p.groupOf[rule] == nil { // A reload is replacing its group.
		return false
	}
	for _, selector := range selectorsOf(rule.Query()) {
		for writer := range p.originOf(selector).rules {
			if !p.pauses(writer) {
				continue
			}
			if slotOf(writer).After(slotOf(rule)) || !visited[writer] && p.precedesInputs(writer, pauseEnd, visited) {
				return true
			}
		}
	}
	return false
}

func (p *pushedReaders) originOf(selector labels.Selector) origin {
	selector = orTargetInfo(selector)
	text := fmt.Sprint(selector)
	if o, ok := p.origins.Load(text); ok {
		return o.(origin)
	}
	o, err := p.readOrigin(selector)
	if err != nil && p.term.ctx.Err() == nil {
		p.reportUnknownOrigin(selector, err)
		o = origin{pushed: true, scraped: true}
	}
	stored, _ := p.origins.LoadOrStore(text, o)
	return stored.(origin)
}

// orTargetInfo replaces the empty selector, which stands for a call of info. See selectorsOf.
func orTargetInfo(selector labels.Selector) labels.Selector {
	if len(selector) > 0 {
		return selector
	}
	return labels.Selector{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info")}
}

func (p *pushedReaders) reportUnknownOrigin(selector labels.Selector, err error) {
	p.term.ruler.metrics.failures.Inc()
	p.term.logger.Error("Cannot find out whether a selector matches only series from remote write or OTLP; its rules keep running",
		"selector", fmt.Sprint(selector), "err", err)
}

func (p *pushedReaders) readOrigin(selector labels.Selector) (_ origin, err error) {
	state := p.term.ruler.opts.Pushes
	hints := &storage.SelectHints{Start: p.since.Add(-seriesLifetime).UnixMilli(), End: time.Now().UnixMilli(), Func: "series"}
	q, err := state.Querier(hints.Start, hints.End)
	if err != nil {
		return origin{}, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	o := origin{rules: map[rules.Rule]bool{}}
	set := q.Select(p.term.ctx, false, hints, selector...)
	for set.Next() {
		ls := set.At().Labels()
		newest, pushed := state.NewestSample(ls)
		writers := p.writersOf(ls)
		switch {
		case pushed:
			o.pushed = true
		case len(writers) > 0:
			for _, rule := range writers {
				o.rules[rule] = true
			}
		case newest == own.NoTime:
			o.pushed = o.pushed || p.forgottenArePushed
		default:
			o.scraped = true
		}
	}
	return o, set.Err()
}

// writersOf returns the rules that may have written a series.
func (p *pushedReaders) writersOf(ls labels.Labels) (writers []rules.Rule) {
	differs := func(m *labels.Matcher) bool { return ls.Has(m.Name) && ls.Get(m.Name) != m.Value }
	for _, w := range p.writers[ruleOf(ls)] {
		if hasConstantLabelsOf(ls, w.rule) && !slices.ContainsFunc(w.copied, differs) {
			writers = append(writers, w.rule)
		}
	}
	return writers
}

// isPausedResult reports whether only paused rules may have written a series.
func (p *pushedReaders) isPausedResult(ls labels.Labels) bool {
	writers := p.writersOf(ls)
	return len(writers) > 0 && !slices.ContainsFunc(writers, func(rule rules.Rule) bool { return !p.pauses(rule) })
}
