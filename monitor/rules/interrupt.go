// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Prometheus's rule manager holds its lock while it waits for the groups that it replaces or stops.
// This file interrupts their evaluations, so that a slow query cannot hold up all other groups.

// interruptAfter is the time that an evaluation gets to finish before its group is replaced or
// stopped.
const interruptAfter = time.Second

// errInterrupted has a type that Prometheus does not log for each rule.
const errInterrupted = promql.ErrQueryCanceled("a rule group that is being replaced or stopped")

// outdatedGroups returns the running groups that an update from old, which may be nil, to the term's
// sources will replace or remove.
func (t *term) outdatedGroups(old *sources) ([]*rules.Group, error) {
	if old == nil {
		return nil, nil
	}
	cfg, next := t.config.Load(), t.sources.Load()
	var changed []string
	unchanged := map[string]bool{}
	for file, groups := range next.groups {
		if unchanged[file] = old.interval == next.interval && reflect.DeepEqual(old.groups[file], groups); !unchanged[file] {
			changed = append(changed, file)
		}
	}
	loaded, errs := t.rules.LoadGroups(cfg.interval, cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), nil, false, changed...)
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return slices.DeleteFunc(t.rules.RuleGroups(), func(g *rules.Group) bool {
		successor := loaded[groupKey(g)]
		return unchanged[g.File()] || successor != nil && g.Equals(successor)
	}), nil
}

// retire prevents further evaluations of the groups, and waits for the running ones. It interrupts
// them after interruptAfter. The results of the rules that have finished are still committed.
func (t *term) retire(groups []*rules.Group) {
	var states []*groupState
	for _, g := range groups {
		s := t.stateOf(g)
		s.retired.Store(g)
		states = append(states, s)
	}
	t.timetable.release(func(u *turn) bool { return slices.Contains(groups, u.group) })
	for timeout := time.After(interruptAfter); len(states) > 0; {
		select {
		case states[0].evaluating <- struct{}{}:
			states[0].evaluating.Unlock()
			states = states[1:]
		case <-timeout:
			for _, s := range states {
				if interrupt := s.interrupt.Load(); interrupt != nil {
					(*interrupt)()
				}
			}
		}
	}
}

// runQuery returns as soon as ctx is canceled. The query itself may take longer, because the index
// of a block in the bucket is read without a context.
func (t *term) runQuery(ctx context.Context, source storage.Queryable, text string, at time.Time) (promql.Vector, error) {
	var result promql.Vector
	var err error
	done := make(chan struct{})
	query := rules.EngineQueryFunc(t.ruler.opts.Engine, source)
	t.ruler.queries.Go(func() {
		defer panics.AsError(&err) // Prometheus's engine recovers only in its evaluator, and not in Select.
		result, err = query(seriesutil.WithFlags(ctx, seriesutil.WarningsIgnored), text, at)
	}, done)
	select {
	case <-done:
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, errInterrupted
	}
	return result, err
}
