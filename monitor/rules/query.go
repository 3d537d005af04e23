// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/storage"
)

// queryCache holds the results of the template queries of one rule in one evaluation. Templates
// repeat the same queries for every alert.
type queryCache map[string]promql.Vector

// query implements rules.QueryFunc. The first query with a rule's context is the rule's expression.
// Later ones come from its templates. A panic only fails the rule, and Prometheus logs its stack.
func (t *term) query(ctx context.Context, text string, at time.Time) (_ promql.Vector, err error) {
	defer panics.AsError(&err)
	e := ctx.Value(evaluationKey{}).(*evaluation)
	cache, started := e.queryCaches.LoadOrStore(ctx, queryCache{})
	if started {
		return t.cachedQuery(ctx, cache.(queryCache), text, at)
	}
	return t.evaluateRule(ctx, e, cache.(queryCache), text, at)
}

func (t *term) cachedQuery(ctx context.Context, cache queryCache, text string, at time.Time) (promql.Vector, error) {
	if v, ok := cache[text]; ok {
		return v, nil
	}
	pending := ctx.Value(evaluationKey{}).(*evaluation).results.inputsOf(text, at)
	v, err := t.runQuery(ctx, withPending(t.ruler.opts.Source, pending), text, at)
	if err == nil {
		cache[text] = v
	}
	return v, err
}

// evaluateRule evaluates a rule's expression, which is the first step of every rule evaluation.
// Prometheus then builds series and alerts from the result in a goroutine where a panic cannot be
// recovered, so evaluateRule checks in advance everything that could fail there.
func (t *term) evaluateRule(ctx context.Context, e *evaluation, cache queryCache, text string, at time.Time) (promql.Vector, error) {
	if ctx.Err() != nil {
		return nil, errInterrupted
	}
	detail := rules.FromOriginContext(ctx)
	e.endRuleBeforeCommit() // The previous rule is still tracked if its query has failed.
	pending := e.results.inputsOf(text, at)
	if err := e.beginRule(ctx, t.ruler.opts, detail.Name); err != nil {
		return nil, err
	}
	var result promql.Vector
	var err error
	if same, ok := e.compared[comparedRuleOf(detail)]; ok {
		result, err = t.compareRule(ctx, e, same, comparison{e.readers, e.stall, pending, text, at}, cache)
	} else {
		result, err = t.runQuery(ctx, withPending(t.ruler.opts.Source, pending), text, at)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range result {
		if s.Metric.ByteSize()+detail.Labels.ByteSize() > storage.MaxLabelBytes {
			return nil, fmt.Errorf("labels of a result of rule %q are too long: more than %d bytes", detail.Name, storage.MaxLabelBytes)
		}
	}
	for _, rule := range e.state.alerts[text] {
		if detail.Kind != rules.KindAlerting || rule.Name() != detail.Name || !labels.Equal(rule.Labels(), detail.Labels) {
			continue
		}
		if err := t.checkAlertSizes(ctx, rule, result, e.slot, cache); err != nil {
			return nil, err
		}
	}
	if ctx.Err() != nil { // Templates would put the error of a canceled query into the alerts.
		return nil, errInterrupted
	}
	e.makeRoom(len(result))
	return result, nil
}
