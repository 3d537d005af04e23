// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/coordination/kv"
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

// pushedReaders chooses the rules to pause, for one outage and one set of groups. It reads each
// selector only when a rule needs it, so that no group waits for the others. A rule that runs is never
// paused later. Safe for concurrent use.
type pushedReaders struct {
	term   *term
	groups *[]*rules.Group
	since  time.Time // The start of the outage.
	// forgottenArePushed is set if the outage was long enough to make pushed series idle.
	forgottenArePushed bool
	groupOf            map[rules.Rule]*rules.Group
	writers            map[string][]ruleWriter // By the rule's name.

	origins sync.Map // Maps the text of a selector to its origin.
	decided sync.Map // Maps a rule to whether it is paused.
}

type ruleWriter struct {
	rule   rules.Rule
	copied []*labels.Matcher // See seriesPattern.
}

// origin says who has written the series of a selector. It is zero if a target has written one.
type origin struct {
	pushed bool
	rules  map[rules.Rule]bool
}

func newPushedReaders(t *term, groups *[]*rules.Group, since time.Time, forgottenArePushed bool) *pushedReaders {
	p := &pushedReaders{term: t, groups: groups, since: since, forgottenArePushed: forgottenArePushed, writers: map[string][]ruleWriter{}}
	p.groupOf = map[rules.Rule]*rules.Group{}
	for _, g := range *groups {
		for _, rule := range g.Rules() {
			p.groupOf[rule] = g
			var access groupAccess
			access.add(rule, selectorsOf(rule.Query()))
			p.writers[rule.Name()] = append(p.writers[rule.Name()], ruleWriter{rule, access.writes[0].copied})
		}
	}
	return p
}

// pauses reports whether a rule has a selector that matches only pushed series and paused results.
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
	visited[rule] = slices.ContainsFunc(selectorsOf(rule.Query()), func(selector labels.Selector) bool {
		o := p.originOf(selector)
		for writer := range o.rules {
			if !p.search(writer, visited) {
				return false
			}
		}
		return o.pushed || len(o.rules) > 0
	})
	return visited[rule]
}

// resumeIfScraped ends the pause of a rule on an island if its selectors have come to match scraped
// series, because a target may expose a metric only once it fails. It costs less than the rule would.
func (p *pushedReaders) resumeIfScraped(ctx context.Context, rule rules.Rule) {
	if !p.pauses(rule) {
		return
	}
	for _, selector := range selectorsOf(rule.Query()) {
		if !p.originOf(selector).pushed {
			continue
		}
		selector = orTargetInfo(selector)
		scraped, err := p.matchesNewScrape(ctx, selector)
		failed := err != nil && ctx.Err() == nil
		if failed {
			p.reportUnknownOrigin(selector, err)
		}
		if scraped || failed {
			p.origins.Store(fmt.Sprint(selector), origin{})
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

// readsResults reports whether a rule has a selector that matches results of rules, and nothing scraped.
func (p *pushedReaders) readsResults(rule rules.Rule) bool {
	return slices.ContainsFunc(selectorsOf(rule.Query()), func(s labels.Selector) bool { return len(p.originOf(s).rules) > 0 })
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
		o = origin{}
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
			return origin{}, nil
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

// hides reports whether a series is pushed, or is a result of paused rules.
func (p *pushedReaders) hides(ls labels.Labels) bool {
	_, pushed := p.term.ruler.opts.Pushes.NewestSample(ls)
	writers := p.writersOf(ls)
	isRunning := func(rule rules.Rule) bool { return !p.pauses(rule) }
	return pushed || len(writers) > 0 && !slices.ContainsFunc(writers, isRunning)
}

// hideIn returns source without the series that p hides. p may be nil.
func (p *pushedReaders) hideIn(source storage.Queryable) storage.Queryable {
	if p == nil {
		return source
	}
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := source.Querier(mint, maxt)
		if err != nil {
			return nil, err
		}
		return hidingQuerier{q, p}, nil
	})
}

type hidingQuerier struct {
	storage.Querier
	pushed *pushedReaders
}

// Select implements storage.Querier.
func (q hidingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return hidingSet{q.Querier.Select(ctx, sorted, h, ms...), q.pushed}
}

type hidingSet struct {
	storage.SeriesSet
	pushed *pushedReaders
}

// Next implements storage.SeriesSet.
func (s hidingSet) Next() bool {
	for s.SeriesSet.Next() {
		if !s.pushed.hides(s.At().Labels()) {
			return true
		}
	}
	return false
}
