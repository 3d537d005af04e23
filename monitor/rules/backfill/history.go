// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// MissingHistoryError means that a rule outside the backfill lacks results that the backfill reads.
type MissingHistoryError struct {
	// Groups are the groups to add to the backfill.
	Groups []rulestore.ID

	reader, input *rule
	at            int64
}

func (e *MissingHistoryError) Error() string {
	return fmt.Sprintf("rule %q depends on rule %q of %s, which lacks history at %s",
		e.reader.name, e.input.name, e.input.group, timeutil.FormatMillis(e.at))
}

// historyCheck finds the rules that lack history which one rule of the backfill depends on.
//
// Missing history within the time range is an error, because adding groups always supplies it.
// Before the start it is a warning, because an earlier start may only move the problem.
type historyCheck struct {
	slice  *Slice
	plan   *Plan
	reader *rule
	// path has the rules whose inputs are being checked. It ends the recursion in a cycle.
	path    []*rule
	checked map[dependency]span
	warned  map[*rule]bool
}

// dependency is a rule as the input of a selector, either before the backfill's start or from it on.
type dependency struct {
	read        *read
	input       *rule
	beforeStart bool
}

// checkBeforeStart warns about the missing history that the reader selects before the start.
func (c *historyCheck) checkBeforeStart(ctx context.Context, whole span) error {
	return c.eachInput(c.reader, func(rd *read, input *rule) error {
		return c.check(ctx, dependency{rd, input, true}, c.needed(c.reader, rd, input, whole))
	})
}

// checkBatch fails if a rule outside the backfill lacks history for a batch. Earlier batches have
// checked the earlier times.
func (c *historyCheck) checkBatch(ctx context.Context, batch span) error {
	return c.eachInput(c.reader, func(rd *read, input *rule) error {
		selected := rd.window(batch, c.slice.opts.LookbackDelta)
		return c.check(ctx, dependency{rd, input, false}, span{max(batch.From, selected.From), max(batch.To, selected.To)})
	})
}

func (c *historyCheck) eachInput(r *rule, f func(*read, *rule) error) error {
	c.path = append(c.path, r)
	defer func() { c.path = c.path[:len(c.path)-1] }()
	for _, rd := range r.reads {
		for _, input := range rd.inputs {
			if slices.Contains(c.path, input) {
				continue
			}
			if err := f(rd, input); err != nil {
				return err
			}
		}
	}
	return nil
}

// needed returns the times of the samples of input that the evaluations of r within a span use.
func (c *historyCheck) needed(r *rule, rd *read, input *rule, within span) span {
	evaluations, lookback := r.evaluations(within), c.slice.opts.LookbackDelta
	if evaluations.empty() {
		return evaluations
	}
	selected := rd.window(evaluations, lookback)
	if rd.instant {
		latest := selected.From + lookback.Milliseconds() - 1
		if !r.outside && !input.outside {
			latest = min(latest, evaluations.From-r.lag(input))
		}
		selected.From = max(selected.From, latest-latest%input.interval)
	}
	return selected
}

// check looks for the first missing result of a dependency within a span.
func (c *historyCheck) check(ctx context.Context, d dependency, within span) error {
	if !d.beforeStart && !d.input.outside {
		return nil // The backfill writes these results itself.
	}
	within = c.claim(d, within.intersect(c.scope(d)))
	for from := within.From; from <= within.To; from = roundUp(from+1, window) {
		if d.beforeStart && c.warned[d.input] {
			return nil
		}
		part := span{from, min(within.To, roundUp(from+1, window)-1)}
		at, gaps, err := c.slice.firstMissing(ctx, d, part)
		switch {
		case err != nil:
			return fmt.Errorf("check the history of rule %q: %w", d.input.name, err)
		case at == noTime:
			err = c.checkGaps(ctx, d.input, gaps)
		case d.beforeStart:
			c.warn(d.input, at)
		default:
			err = &MissingHistoryError{Groups: c.plan.groupsToAdd(d.input), reader: c.reader, input: d.input, at: at}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkGaps checks the inputs of r where r returns nothing, since they may be the reason.
func (c *historyCheck) checkGaps(ctx context.Context, r *rule, gaps []span) error {
	return c.eachInput(r, func(rd *read, input *rule) error {
		for _, gap := range gaps {
			for _, beforeStart := range []bool{false, true} {
				if err := c.check(ctx, dependency{rd, input, beforeStart}, c.needed(r, rd, input, gap)); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// scope returns the times for which a backfill could supply the results of a dependency.
func (c *historyCheck) scope(d dependency) span {
	s := c.slice
	oldest := max(s.opts.Retained, 0)
	if !d.beforeStart {
		return span{max(oldest, s.state.Start), s.settled(d.input) - 1}
	}
	// "x or vector(0)" has results at any time, but lacks none from before all data.
	if len(d.input.reads) > 0 && !d.input.needsInput {
		oldest = max(oldest, s.opts.Oldest)
	}
	return span{oldest, s.state.Start - 1}
}

// claim returns the part of a span that has not been checked, and marks it as checked.
func (c *historyCheck) claim(d dependency, wanted span) span {
	done, ok := c.checked[d]
	if ok && done.From <= wanted.From && wanted.From <= done.To+1 {
		c.checked[d] = span{done.From, max(done.To, wanted.To)}
		return span{done.To + 1, wanted.To}
	}
	if !wanted.empty() {
		c.checked[d] = wanted
	}
	return wanted
}

func (c *historyCheck) warn(input *rule, at int64) {
	c.warned[input] = true
	c.slice.warn("rule %q depends on results of rule %q from before the start, which are missing, so its values are incomplete "+
		"as long as it reads that time; to repair them, backfill again with --start=%s, including group %q, and run the commands that it reports",
		c.reader.name, input.name, timeutil.FormatMillis(at), input.group.Name)
}

// checkAfterEnd warns if backfilled samples after the end read results that this backfill has added.
func (c *historyCheck) checkAfterEnd(ctx context.Context, end int64) error {
	s, r := c.slice, c.reader
	next := roundUp(end+1, r.interval)
	affected := span{next, end}
	for _, rd := range r.reads {
		for _, input := range rd.inputs {
			if !input.outside && s.states[input].written.Last > 0 {
				reach := next - c.needed(r, rd, input, span{next, next}).From
				affected.To = max(affected.To, min(s.states[input].written.Last+reach, s.settled(r)))
			}
		}
	}
	if affected.empty() {
		return nil
	}
	found := false
	err := s.scan(ctx, affected, r.selector(), func(_ labels.Labels, it chunkenc.Iterator) bool {
		found = it.Seek(next) != chunkenc.ValNone && it.AtT()%r.interval == 0
		return !found
	})
	if !found && !exceedsQueryLimit(err) {
		return err
	}
	s.warn("rule %q has samples after the end that were computed without the history which this backfill has added; "+
		"to repair them, backfill again with --start=%s and without --end, and run the commands that it reports", r.name, timeutil.FormatMillis(end))
	return nil
}

// checkUnknown warns about a selector that finds no samples and matches no known rule. The rule may
// be in a file which is neither loaded nor part of the request. The selector must find nothing in
// the whole evaluated span, which is up to two days long.
func (c *historyCheck) checkUnknown(ctx context.Context, evaluated span) error {
	for _, rd := range c.reader.reads {
		if len(rd.inputs) > 0 {
			continue
		}
		probe := &rule{interval: c.reader.interval, reads: []*read{rd}}
		first, err := c.slice.firstWithInput(ctx, probe, probe.evaluations(evaluated))
		if err != nil {
			return err
		}
		const problem = "rule %q has recorded values while its input %s had no samples; "
		switch {
		case strings.HasPrefix(rd.metric(), "ALERTS") && first > probe.evaluations(evaluated).From:
			c.slice.warn(problem+"alerts cannot be backfilled, so the values are right only for the time in which the alerting rule was loaded",
				c.reader.name, formatSelector(rd.matchers))
		case first > evaluated.To:
			c.slice.warn(problem+"if that is unexpected, correct the selector or add the file of the rule that records it, and backfill again",
				c.reader.name, formatSelector(rd.matchers))
		}
	}
	return nil
}
