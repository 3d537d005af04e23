// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/util/almost"
)

// A rule that reads both stalled and current series is "compared": it is evaluated without the
// stalled series, and with them as they were when the outage began (view.go). Prometheus gets only
// the results on which both evaluations agree. The others are undecided (undecided.go).
//
// The first evaluation alone would page for a sum that lacks its pushed part, and the second alone
// for a pushed spike that has long ended.

// roundingError is the relative difference up to which two floats agree.
const roundingError = 1e-12

// comparedRule identifies a rule in a call of rules.QueryFunc.
type comparedRule struct {
	kind, name, expr string
	labels           uint64
}

func comparedRuleOf(d rules.RuleDetail) comparedRule {
	return comparedRule{kind: d.Kind, name: d.Name, expr: d.Query, labels: d.Labels.Hash()}
}

// outcome is one series in the results of a comparison.
type outcome struct {
	labels labels.Labels
	// with and without are its samples with and without the stalled series. One may be nil.
	with, without *promql.Sample
	// isUncertain is set if a stalled or estimated series has all of its labels, as in a sum over
	// both.
	isUncertain bool
}

func (o outcome) isInBoth() bool { return o.with != nil && o.without != nil }

// isRecordable reports whether the value of o is known. Equal values do not prove that for an
// aggregate, because a pushed error counter that was idle may have risen since.
func (o outcome) isRecordable() bool {
	switch {
	case !o.isInBoth(), o.isUncertain:
		return false
	case o.with.H != nil || o.without.H != nil:
		return o.with.H != nil && o.with.H.Equals(o.without.H)
	}
	return almost.Equal(o.with.F, o.without.F, roundingError)
}

// comparison is a query of a compared rule.
type comparison struct {
	readers *pushedReaders
	stall   stall
	pending promql.Vector // See withPending.
	text    string
	at      time.Time
}

// query also returns view.uncertain.
func (c comparison) query(ctx context.Context, assume assumption) (promql.Vector, []labels.Labels, error) {
	v := &view{readers: c.readers, stall: c.stall, assume: assume, at: c.at.UnixMilli()}
	result, err := c.readers.term.runQuery(ctx, withPending(v, c.pending), c.text, c.at)
	if err != nil {
		return nil, nil, err // A canceled query may still be using v.
	}
	return result, v.uncertain, nil
}

// run needs no second evaluation if the first has selected only current series.
func (c comparison) run(ctx context.Context) ([]outcome, error) {
	with, uncertain, err := c.query(ctx, assumeUnchanged)
	without := with
	if len(uncertain) > 0 {
		without, _, err = c.query(ctx, assumeAbsent)
	}
	if err != nil {
		return nil, err
	}
	outcomes, indexes := make([]outcome, len(with)), make(map[uint64]int, len(with))
	for i := range with {
		outcomes[i], indexes[with[i].Metric.Hash()] = outcome{labels: with[i].Metric, with: &with[i]}, i
	}
	for i := range without {
		if n, ok := indexes[without[i].Metric.Hash()]; ok {
			outcomes[n].without = &without[i]
		} else {
			outcomes = append(outcomes, outcome{labels: without[i].Metric, without: &without[i]})
		}
	}
	markUncertain(outcomes, uncertain)
	return outcomes, nil
}

// markUncertain sets outcome.isUncertain.
func markUncertain(outcomes []outcome, uncertain []labels.Labels) {
	var names []string
	var buffer []byte
	byNames := map[string]map[uint64]bool{} // The results of a rule have few different sets of names.
	hash := func(ls labels.Labels) (h uint64) {
		h, buffer = ls.HashForLabels(buffer, names...)
		return h
	}
	for i, o := range outcomes {
		names = names[:0]
		o.labels.Range(func(l labels.Label) {
			if l.Name != model.MetricNameLabel {
				names = append(names, l.Name)
			}
		})
		key := strings.Join(names, "\xff")
		if byNames[key] == nil {
			byNames[key] = map[uint64]bool{}
			for _, ls := range uncertain {
				byNames[key][hash(ls)] = true
			}
		}
		outcomes[i].isUncertain = byNames[key][hash(o.labels)]
	}
}

// stallDuring returns what is stalled while o pauses rules.
func stallDuring(o outage) stall {
	switch {
	case o.To.IsZero():
		return stall{pushedBefore: math.MaxInt64, pausedResults: true}
	case o.pauses():
		return stall{pushedBefore: o.To.UnixMilli(), pausedResults: true}
	}
	return stall{}
}

// compareRule returns the results of a compared rule that are decided. same has the rule and its
// duplicates.
func (t *term) compareRule(ctx context.Context, e *evaluation, same []rules.Rule, c comparison, cache queryCache) (promql.Vector, error) {
	c.readers.estimates.begin(same[0], c.stall == stall{})
	outcomes, err := c.run(ctx)
	if err != nil {
		return nil, err
	}
	rule, isAlert := same[0].(*rules.AlertingRule)
	if !isAlert {
		return e.decideRecords(same[0], c, outcomes), nil
	}
	if err := t.doubtOlderAlerts(ctx, rule, c, outcomes); err != nil {
		return nil, err
	}
	// Templates get the value with the stalled series, which is closer to the truth.
	var decided promql.Vector
	for _, o := range outcomes {
		if o.isInBoth() {
			decided = append(decided, *o.with)
		}
	}
	undecided := slices.DeleteFunc(outcomes, outcome.isInBoth)
	return decided, t.setAside(ctx, e, same, c, undecided, cache)
}

// doubtOlderAlerts makes the alerts undecided that have fired since before an island's term and
// that more pushed samples could end, if a leader elsewhere may be receiving such samples. The
// island would otherwise page again each time that leader has resolved
// "sum(rate(requests_total[5m])) < 100".
func (t *term) doubtOlderAlerts(ctx context.Context, rule *rules.AlertingRule, c comparison, outcomes []outcome) error {
	isAtRisk := func(o outcome) bool { return o.isInBoth() && o.isUncertain }
	isOlder := func(a *rules.Alert) bool { return a.State == rules.StateFiring && a.FiredAt.Before(t.began) }
	if !t.IslandMode || !slices.ContainsFunc(outcomes, isAtRisk) || !t.ruler.cluster.MayHaveLeader() {
		return nil
	}
	older := map[uint64]bool{}
	for _, a := range rule.ActiveAlerts() {
		if isOlder(a) {
			older[a.Labels.Hash()] = true
		}
	}
	if len(older) == 0 {
		return nil
	}
	surged, _, err := c.query(ctx, assumeSurge)
	if err != nil {
		return err
	}
	lasts := map[uint64]bool{}
	for _, s := range surged {
		lasts[s.Metric.Hash()] = true
	}
	for i, o := range outcomes {
		if !isAtRisk(o) || lasts[o.labels.Hash()] {
			continue
		}
		ls, err := t.alertLabels(ctx, rule, *o.with, c.at, queryCache{})
		if err != nil {
			return err
		}
		if older[ls.Hash()] {
			outcomes[i].without = nil
		}
	}
	return nil
}
