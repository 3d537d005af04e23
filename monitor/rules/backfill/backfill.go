// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Path is the route of the API.
const Path = "/api/v1/admin/rules/backfill"

const (
	// window is the longest slice, in milliseconds. It matches the blocks in object storage.
	// A backfill therefore imports at least one block for every two days.
	window = int64(48 * time.Hour / time.Millisecond)
	// A slice aims for at most targetTime, which is below the usual timeouts of proxies, and for
	// targetShare of its memory limit. A batch that exceeds maxTime or that limit is left to the next
	// slice.
	targetTime  = 20 * time.Second
	maxTime     = 2 * targetTime
	targetShare = 1.0 / 3
	// batchGrowth limits the length of a batch relative to the part of the slice before it.
	batchGrowth = 16
	// defaultLookback is the default of the query engine.
	defaultLookback = 5 * time.Minute
	// maxWarnings limits the warnings of a slice.
	maxWarnings = 100
)

// Report is the response of the API. Times are in Unix milliseconds.
type Report struct {
	// Fingerprint identifies the cluster and the definitions of the rules.
	Fingerprint string `json:"fingerprint"`
	// Revision changes with every delete and retention policy, after which finished slices may have gaps.
	Revision string `json:"revision"`
	Start    int64  `json:"start"`
	End      int64  `json:"end"` // Inclusive.
	// Next is the start of the next slice. It is after End if the backfill is complete.
	Next     int64        `json:"next"`
	Rules    []RuleReport `json:"rules"`
	Warnings []string     `json:"warnings"`
	// State is the parameter "state" for the next slice.
	State string `json:"state,omitempty"`
	// Repair covers this slice and, if the request had a state, the earlier ones.
	Repair *Repair `json:"repair,omitempty"`
}

// RuleReport counts the results of one rule. Stale markers are not counted.
type RuleReport struct {
	Namespace string `json:"namespace"`
	Group     string `json:"group"`
	Record    string `json:"record"`
	Interval  int64  `json:"interval"` // In milliseconds. The samples are at its multiples.
	Written   int64  `json:"written"`
	Existing  int64  `json:"existing"`        // Samples that were already recorded.
	Differing int64  `json:"differing"`       // Existing samples that differ from the results.
	Expired   int64  `json:"expired"`         // Samples that the retention policy would remove.
	Failed    int64  `json:"failed"`          // Evaluations that would also have failed live.
	Error     string `json:"error,omitempty"` // The first failure.
}

// Options holds the dependencies of Evaluate.
type Options struct {
	Engine        promql.QueryEngine
	Budget        *readbudget.Budget
	Memory        *Memory
	LookbackDelta time.Duration
	// Source is the storage that rules query, and Stored has the samples that must be preserved.
	Source, Stored storage.Queryable
	// Cutoff returns the time before which the samples of a series expire.
	Cutoff func(labels.Labels) int64
	// Retained is the oldest time that the cluster keeps, and Oldest that of its oldest sample.
	Retained, Oldest int64
	Now              time.Time
	// Previous is the state after the previous slice, or nil for the first one.
	Previous *State
	// Queries, if not nil, lists the queries as those of Caller.
	Queries *querystats.Recorder
	Caller  querystats.Caller
}

// Slice holds the new samples in [Start, Next). It implements storage.Queryable.
type Slice struct {
	Start, Next int64
	Rules       []RuleReport
	Warnings    []string
	State       string
	Repair      *Repair

	state  State // Unlike State, it includes an incomplete batch.
	opts   Options
	states map[*rule]*ruleState
	series map[string]map[string]*series // By metric name and labels.
	hidden []deletion                    // The samples that queries must not see. Only a replay has any.
	// bytes is the memory of series, and storedBytes that of ruleState.stored.
	bytes, storedBytes int64
	maxBytes           int64
	// delay excludes the present, whose scrapes and live evaluations may still be in flight.
	delay int64
}

// Evaluate evaluates the first slice of [start, end]. The caller must release o.Memory afterward.
func (p *Plan) Evaluate(ctx context.Context, o Options, start, end int64) (*Slice, error) {
	s := p.newSlice(o, start)
	if o.Previous == nil {
		for _, r := range p.rules {
			if err := s.states[r].history.checkBeforeStart(ctx, span{start, end}); err != nil {
				return nil, r.explain(start, err)
			}
		}
	}
	if err := s.evaluateBatches(ctx, p, end); err != nil {
		return nil, err
	}
	for i, r := range p.rules {
		if s.Next > end {
			if err := s.states[r].history.checkAfterEnd(ctx, end); err != nil {
				return nil, r.explain(end, err)
			}
		}
		if s.Rules[i].Written == 0 {
			continue
		}
		if err := s.states[r].history.checkUnknown(ctx, span{start, s.Next - 1}); err != nil {
			return nil, r.explain(start, err)
		}
	}
	return s, nil
}

func (p *Plan) newSlice(o Options, start int64) *Slice {
	o.LookbackDelta = cmp.Or(o.LookbackDelta, defaultLookback)
	s := &Slice{Start: start, Next: start, opts: o, states: map[*rule]*ruleState{}, series: map[string]map[string]*series{}}
	s.maxBytes, s.state = o.Memory.limit(), p.stateAt(o.Previous, start)
	for i, r := range p.rules {
		s.states[r] = &ruleState{
			rule: r, damage: &s.state.Damage[i], written: &s.state.Written[i],
			report:  RuleReport{Namespace: r.group.Namespace, Group: r.group.Name, Record: r.name, Interval: r.interval},
			history: historyCheck{slice: s, plan: p, reader: r, checked: map[dependency]span{}, warned: map[*rule]bool{}},
		}
		s.delay = max(s.delay, min(r.interval, time.Minute.Milliseconds()))
	}
	return s
}

// evaluateBatches begins with a batch of one interval, because the cost of the rules is unknown. It
// sizes each further batch by the time and memory used so far.
func (s *Slice) evaluateBatches(ctx context.Context, p *Plan, end int64) error {
	start, length := s.Start, window
	for _, r := range p.rules {
		length = min(length, r.interval)
	}
	began, limit := time.Now(), min(end+1, roundUp(start+1, window))
	bounded, cancel := context.WithTimeout(ctx, maxTime)
	defer cancel()
	// The first batch has no deadline, so that every slice makes progress.
	for batchCtx := ctx; s.Next < limit; batchCtx = bounded {
		to := min(s.Next+length, limit)
		if err := s.evaluateBatch(batchCtx, p, to); err != nil {
			overran := errors.Is(err, ErrTooLarge) || bounded.Err() != nil
			if overran && s.Next > start && ctx.Err() == nil {
				break
			}
			return err
		}
		progress.Tick(ctx)
		s.Next, s.state.Next, s.Rules = to, to, nil
		s.State, s.Repair = s.state.encode(), p.repair(&s.state)
		for _, r := range p.rules {
			s.Rules = append(s.Rules, s.states[r].report)
		}
		targetBytes := targetShare * float64(s.maxBytes)
		used := max(float64(s.bytes+s.storedBytes)/targetBytes, float64(time.Since(began))/float64(targetTime))
		if used > 0.9 {
			break
		}
		length = 1 + int64(float64(to-start)*min(batchGrowth, (1-used)/used))
	}
	return nil
}

// evaluateBatch evaluates all rules in [s.Next, to).
func (s *Slice) evaluateBatch(ctx context.Context, p *Plan, to int64) error {
	s.storedBytes = 0
	for _, stage := range p.stages {
		for _, r := range stage {
			if err := s.beginBatch(ctx, s.states[r], to); err != nil {
				return r.explain(s.Next, err)
			}
		}
		for r := s.earliest(stage); r != nil; r = s.earliest(stage) {
			if err := s.advance(ctx, r); err != nil {
				return r.explain(r.next, err)
			}
			r.replayed = nil
		}
	}
	// This comes last, because a rule outside the backfill may read the new samples.
	for _, r := range p.rules {
		if err := s.states[r].history.checkBatch(ctx, span{s.Next, to - 1}); err != nil {
			return r.explain(s.Next, err)
		}
	}
	return nil
}

func (s *Slice) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if len(s.Warnings) >= maxWarnings {
		text = "more rules depend on missing history; backfill fewer groups to see them"
	}
	if !slices.Contains(s.Warnings, text) {
		s.Warnings = append(s.Warnings, text)
	}
}

// earliest returns the rule of a stage whose turn it is, or nil at the end of the batch.
func (s *Slice) earliest(stage []*rule) (first *ruleState) {
	for _, member := range stage {
		r := s.states[member]
		if r.next < r.end && (first == nil || r.next < first.next) {
			first = r
		}
	}
	return first
}

func (r *rule) explain(t int64, err error) error {
	return fmt.Errorf("rule %q of group %q at %s: %w", r.name, r.group.Name, timeutil.FormatMillis(t), err)
}

func roundUp(t, interval int64) int64 { return (t + interval - 1) / interval * interval }
