// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/storage/gaps"
)

// A rule "waits" while its time range overlaps a gap that is closing, such as the history that a
// migration has yet to import. It would otherwise page falsely, or record wrong values for good. So
// does a rule that reads the results of a waiting recording rule. A waiting rule is not evaluated,
// and its firing alerts are renewed (send.go). A gap that has stopped closing delays no rule.

// resumeTime is how long after the last closing gap a rule may wait for the first new results of
// its inputs. It ends the wait for a group with a long interval, and that of rules which read each
// other.
const resumeTime = 5 * time.Minute

// waitingRules has the rules of a group that have waited in an evaluation.
type waitingRules struct {
	group *rules.Group
	rules map[rules.Rule]bool
}

// waitSearch chooses the waiting rules of one evaluation.
type waitSearch struct {
	term    *term
	graph   *ruleGraph
	slot    time.Time
	closing []gaps.Gap
	// decided has the results so far. An unfinished rule counts as not waiting.
	decided map[rules.Rule]bool
}

// awaitGaps sets e.waiting. finishWaits must follow the rules.
func (t *term) awaitGaps(ctx context.Context, e *evaluation) {
	closing := t.ruler.opts.Gaps.Closing()
	if len(closing) > 0 {
		t.gapSeenAt.Store(new(time.Now()))
	}
	seenAt := t.gapSeenAt.Load()
	if seenAt != nil && time.Since(*seenAt) < resumeTime {
		search := waitSearch{term: t, graph: t.currentGraph(), slot: e.slot, closing: closing, decided: map[rules.Rule]bool{}}
		e.waiting = search.waitingIn(e.state.group)
	}
	if len(e.waiting) == 0 && e.state.waiting.Load() == nil {
		return
	}
	for _, rule := range e.state.group.Rules() {
		if e.waiting[rule] {
			rule.SetHealth(rules.HealthGood)
			rule.SetLastError(nil)
		}
		if e.waiting[rule] || e.state.isWaiting(rule) {
			t.adoptMigratedAlerts(ctx, e, rule)
		}
	}
}

// finishWaits publishes e.waiting. It must follow the commit, so that a rule of another group
// resumes only when it can read the new results.
func (t *term) finishWaits(e *evaluation) {
	g := e.state.group
	var current *waitingRules
	if len(e.waiting) > 0 {
		current = &waitingRules{g, e.waiting}
	}
	previous := e.state.waiting.Swap(current)
	switch {
	case previous == nil && current != nil:
		t.logger.Warn("Holding rules until the migration has imported the samples that they read",
			"group", g.Name(), "file", g.File(), "rules", len(e.waiting))
	case previous != nil && current == nil:
		t.logger.Info("Resuming the rules that were held for the migration", "group", g.Name(), "file", g.File())
	}
}

// isWaiting reports whether a rule has waited in the latest evaluation. Safe for concurrent use.
func (s *groupState) isWaiting(rule rules.Rule) bool {
	w := s.waiting.Load()
	return w != nil && w.rules[rule]
}

func (w *waitSearch) waitingIn(g *rules.Group) map[rules.Rule]bool {
	waiting := map[rules.Rule]bool{}
	for _, rule := range g.Rules() {
		if w.waits(g, rule) {
			waiting[rule] = true
		}
	}
	return waiting
}

// waits reports whether a rule of g has to wait.
func (w *waitSearch) waits(g *rules.Group, rule rules.Rule) bool {
	if waits, ok := w.decided[rule]; ok {
		return waits
	}
	w.decided[rule] = false
	lacksResults := func(input rules.Rule) bool {
		inputGroup := w.graph.groupOf[input]
		if w.waits(inputGroup, input) {
			return true
		}
		runsFirst := inputGroup == g && slices.Index(g.Rules(), input) <= slices.Index(g.Rules(), rule)
		return !runsFirst && w.term.stateOf(inputGroup).isWaiting(input)
	}
	waits := w.readsGap(rule, w.slot.Add(-g.QueryOffset())) || slices.ContainsFunc(w.recordedInputsOf(rule), lacksResults)
	w.decided[rule] = waits
	return waits
}

// readsGap reports whether the query of a rule at the given time overlaps a closing gap.
func (w *waitSearch) readsGap(rule rules.Rule, at time.Time) bool {
	if len(w.closing) == 0 || len(selectorsOf(rule.Query())) == 0 {
		return false
	}
	expr, err := w.term.Parse(rule.Query().String()) // The next step modifies the expression.
	if err == nil {
		expr, err = promql.PreprocessExpr(expr, at, at, 0)
	}
	if err != nil {
		return false // The evaluation reports the error.
	}
	mint, maxt := promql.FindMinMaxTime(&parser.EvalStmt{Expr: expr, Start: at, End: at, LookbackDelta: w.term.ruler.opts.LookbackDelta})
	return slices.ContainsFunc(w.closing, func(g gaps.Gap) bool { return g.Overlaps(mint, maxt) })
}

// recordedInputsOf returns the recording rules whose results a rule selects by their name. A rule
// that reads ALERTS or all series of a job must not wait, because most of its input is complete.
func (w *waitSearch) recordedInputsOf(rule rules.Rule) (inputs []rules.Rule) {
	isName := func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel }
	for _, selector := range selectorsOf(rule.Query()) {
		if slices.ContainsFunc(selector, isName) {
			inputs = append(inputs, w.graph.possibleWriters(selector)...)
		}
	}
	return slices.DeleteFunc(inputs, func(input rules.Rule) bool {
		_, isAlert := input.(*rules.AlertingRule)
		return isAlert
	})
}
