// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hold

import (
	"context"
	"iter"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
)

// This file tracks the series that held rules do not record, for the rules that read them.

// Rule describes what a rule reads and writes.
type Rule struct {
	ID       string
	Interval time.Duration
	Reads    []labels.Selector
	// MayWrite reports whether the selector may match a result of the rule.
	MayWrite func(labels.Selector) bool
	// Results returns the rule's series that have not ended, and have no sample since before.
	Results func(before int64) []labels.Labels
}

type ruleState struct {
	Rule
	known   bool              // Whether results is valid.
	results map[uint64]result // By label hash.
}

// result is a series that is held, or was held earlier after this outage.
type result struct {
	labels labels.Labels
	// last is the time of the last sample before the hold, and next that of the first one after it.
	// next is math.MaxInt64 until then.
	last, next int64
}

// SetRules replaces the rules. Those with the same ID keep their held results.
func (h *Hold) SetRules(rules []Rule) {
	h.lock()
	defer h.unlock()
	next := map[string]*ruleState{}
	for _, r := range rules {
		next[r.ID] = &ruleState{Rule: r, results: map[uint64]result{}}
		if old := h.rules[r.ID]; old != nil {
			next[r.ID].known, next[r.ID].results = old.known, old.results
		}
	}
	h.rules = next
}

// SetHeldResults records which series of a rule get no sample at the time at, by label hash.
func (h *Hold) SetHeldResults(ctx context.Context, gap pushgap.Gap, id string, at int64, held map[uint64]labels.Labels) error {
	h.lock()
	defer h.unlock()
	r := h.rules[id]
	if r == nil { // A reload has removed it.
		return nil
	}
	// An earlier term may have held the results, which leaves a gap in them.
	if err := h.presumeRuleLocked(ctx, gap, r); err != nil {
		return err
	}
	for hash, x := range r.results {
		if _, isHeld := held[hash]; !isHeld && x.next == math.MaxInt64 {
			x.next = at
			r.results[hash] = x
		}
	}
	for hash, ls := range held {
		if r.results[hash].next != math.MaxInt64 {
			h.holdResult(r, ls, at-r.Interval.Milliseconds())
		}
	}
	return nil
}

// holdResult adds a result of r. previous is the time of its last sample if only an island has it.
func (h *Hold) holdResult(r *ruleState, ls labels.Labels, previous int64) {
	last, _ := h.state.NewestSample(ls)
	if last == math.MinInt64 {
		last = previous
	}
	r.results[ls.Hash()] = result{ls, last, math.MaxInt64}
}

// presumeHeldLocked calls presumeRuleLocked for the rules whose results the selector may match.
func (h *Hold) presumeHeldLocked(ctx context.Context, gap pushgap.Gap, selector labels.Selector) error {
	for _, r := range h.rules {
		if r.known || !r.MayWrite(selector) {
			continue
		}
		if err := h.presumeRuleLocked(ctx, gap, r); err != nil {
			return err
		}
	}
	return nil
}

// presumeRuleLocked handles a rule that this node has not evaluated since the outage began, because
// groups run in any order. If the rule depends on a pushed series, its results from before the outage
// count as held.
func (h *Hold) presumeRuleLocked(ctx context.Context, gap pushgap.Gap, r *ruleState) (err error) {
	if r.known {
		return nil
	}
	r.known = true // First, because a rule may read its own results.
	defer func() { r.known = err == nil }()
	for _, selector := range r.Reads {
		depends, err := h.dependsOnPushedLocked(ctx, gap, selector)
		if err != nil {
			return err
		}
		if depends {
			for _, ls := range r.Results(gap.From.UnixMilli() + heartbeatInterval) {
				h.holdResult(r, ls, gap.From.UnixMilli())
			}
			break
		}
	}
	return nil
}

// dependsOnPushedLocked reports whether the selector matches a pushed series or a held result.
func (h *Hold) dependsOnPushedLocked(ctx context.Context, gap pushgap.Gap, selector labels.Selector) (bool, error) {
	pushed, err := h.pushedLocked(ctx, gap, selector)
	if err != nil {
		return false, err
	}
	for _, s := range pushed {
		if !s.hadEnded(gap.Since.UnixMilli()) {
			return true, nil
		}
	}
	if err := h.presumeHeldLocked(ctx, gap, selector); err != nil {
		return false, err
	}
	for range h.resultsLocked(selector) {
		return true, nil
	}
	return false, nil
}

// resultsLocked yields the results that the selector matches, with their rules.
func (h *Hold) resultsLocked(selector labels.Selector) iter.Seq2[*ruleState, result] {
	return func(yield func(*ruleState, result) bool) {
		for _, r := range h.rules {
			if len(r.results) == 0 || !r.MayWrite(selector) {
				continue
			}
			for _, x := range r.results {
				if selector.Matches(x.labels) && !yield(r, x) {
					return
				}
			}
		}
	}
}

// addResultsLocked adds the results of rules that are behind for a selector.
func (h *Hold) addResultsLocked(to frozen, gap pushgap.Gap, hints *storage.SelectHints, selector labels.Selector) {
	for r, x := range h.resultsLocked(selector) {
		endsInGap := x.last < hints.End && hints.End < x.next
		// After its release, a result has a gap that would distort a range. Only a leader waits for the
		// gap to leave the range, because only its wait is bounded.
		missedSlot := x.next-x.last >= 2*r.Interval.Milliseconds()
		spansGap := missedSlot && hints.Range > 0 && x.last < hints.End && hints.Start < x.next
		if endsInGap || spansGap && !gap.Ongoing() {
			to[x.labels.Hash()] = x.last
		}
	}
}
