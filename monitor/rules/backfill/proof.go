// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
)

// maxReplaySteps limits a replay, whose results are held in addition to those of the evaluation.
const maxReplaySteps = maxSteps / 8

// prove checks that deleting the differing samples at r.next loses nothing, or else sets Unproven.
//
// Samples do not record their origin, so one that differs may be raw data, or the right result of
// input that is gone. The only proof is to compute the stored value again, from less history of the
// rules that r reads.
func (s *Slice) prove(ctx context.Context, r *ruleState, c *comparison) error {
	if r.damage.Unproven {
		return nil
	}
	needsProof := len(c.differing) > 0 || slices.ContainsFunc(c.surplus, r.mayRecord)
	if !needsProof {
		return nil
	}
	readsRules := slices.ContainsFunc(r.reads, func(rd *read) bool { return len(rd.inputs) > 0 })
	if !readsRules {
		r.damage.Unproven = len(c.differing) > 0
		return nil
	}
	values, err := s.replay(ctx, r)
	if err != nil {
		return err
	}
	unexplained := func(ls labels.Labels) bool {
		key := ls.Bytes(nil)
		stored := r.stored[string(key)].points.until(r.next).last()
		replayed, returned := values[string(key)]
		if !returned {
			return !value.IsStaleNaN(stored.f)
		}
		return !sameValue(stored.f, replayed)
	}
	if slices.ContainsFunc(c.differing, unexplained) {
		triedThisStart := r.damage.TrialStart == r.next
		if !triedThisStart {
			r.damage.TrialStart, r.replayed = r.next, nil
			return s.prove(ctx, r, c)
		}
		r.damage.Unproven = true
	}
	var surplus []labels.Labels
	for _, ls := range c.surplus {
		_, returned := values[string(ls.Bytes(nil))]
		reproduced := returned && !unexplained(ls)
		if reproduced { // For example, "or vector(0)" has stood in for missing history.
			c.differing = append(c.differing, ls)
		} else {
			surplus = append(surplus, ls)
		}
	}
	c.surplus = surplus
	return nil
}

// replay returns the digests that an earlier backfill would have computed at r.next, by labels.
func (s *Slice) replay(ctx context.Context, r *ruleState) (map[string]float64, error) {
	replayedUntil := r.replayedFrom + int64(len(r.replayed))*r.interval
	if r.next >= replayedUntil {
		stepsLeft := (r.end-1-r.next)/r.interval + 1
		stepsInTrial := (r.next-r.damage.TrialStart)/r.interval + 1
		steps := min(r.steps, maxReplaySteps, stepsLeft, stepsInTrial)
		if r.stepwise || steps < 1 {
			steps = 1
		}
		view, scratch := *s, *s
		view.hidden, scratch.series = s.laterHistory(r), map[string]map[string]*series{}
		results, err := view.queryInto(ctx, &scratch, r.rule, r.next, steps)
		if errors.As(err, new(evaluationError)) || exceedsQueryLimit(err) {
			results = make([][]sample, steps) // This proves nothing.
		} else if err != nil {
			return nil, err
		}
		r.replayed, r.replayedFrom = results, r.next
	}
	values := map[string]float64{}
	for _, x := range r.replayed[(r.next-r.replayedFrom)/r.interval] {
		values[x.series.key] = x.digest()
	}
	return values, nil
}

// laterHistory guesses which results of its inputs were written after the stored results of r:
// those that this backfill has written, or else those before the start of a trial.
func (s *Slice) laterHistory(r *ruleState) (hidden []deletion) {
	for _, rd := range r.reads {
		for _, input := range rd.inputs {
			switch {
			case r.damage.TrialStart > 0:
				hidden = append(hidden, deletion{span: span{0, r.damage.TrialStart - 1}, Labels: input.labels.Map()})
			case !input.outside && s.states[input].written.First != nil:
				hidden = append(hidden, deletion{span: *s.states[input].written.First, Labels: input.labels.Map()})
			}
		}
	}
	return hidden
}
