// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// maxMargin limits the time that is skipped because the ranges of a rule reach into expired input. A
// longer range only causes a warning, because it may exceed the retention for live evaluation too.
const maxMargin = int64(time.Hour / time.Millisecond)

// LimitToInput moves the start of a backfill past the time for which the policy has expired an input
// of a rule. A policy can keep results longer than their input, and "x or vector(0)" would then store
// wrong values for years. It warns if only some series of an input may have expired.
func (p *Plan) LimitToInput(report *Report, policy expiry.Policy, lookback time.Duration) error {
	var limiting, doubtful *rule
	start, complete := report.Start, report.Start
	for _, r := range p.rules {
		at := time.UnixMilli(report.Start)
		oldest, _ := promql.FindMinMaxTime(&parser.EvalStmt{Expr: r.expr, Start: at, End: at, LookbackDelta: lookback})
		reach := max(report.Start-oldest, 0)
		for _, selector := range parser.ExtractSelectors(r.expr) {
			lowest, highest := cutoffs(policy, selector)
			if t := lowest + min(reach, maxMargin); t > start {
				start, limiting = t, r
			}
			if t := highest + reach; t > complete {
				complete, doubtful = t, r
			}
		}
	}
	if limiting != nil {
		cause := fmt.Sprintf("the input of rule %q has expired before %s", limiting.name, timeutil.FormatMillis(start))
		if start > report.End {
			return fmt.Errorf("%s; choose a later time range, or leave that rule out", cause)
		}
		report.Start = start
		report.Warnings = append(report.Warnings, cause+", so the backfill starts there; backfill rules with older input separately")
	}
	if complete > start {
		report.Warnings = append(report.Warnings,
			fmt.Sprintf("the retention policy may have expired part of the input of rule %q; if so, its older values lack that part", doubtful.name))
	}
	return nil
}

// cutoffs returns the lowest and the highest cutoff that a series of the selector can have.
func cutoffs(policy expiry.Policy, selector []*labels.Matcher) (lowest, highest int64) {
	known := map[string]string{}
	for _, m := range selector {
		if m.Type == labels.MatchEqual {
			known[m.Name] = m.Value
		}
	}
	isOpen := func(m *labels.Matcher) bool {
		_, ok := known[m.Name]
		return !ok
	}
	excludes := func(m *labels.Matcher) bool { return !isOpen(m) && !m.Matches(known[m.Name]) }
	lowest, highest = math.MaxInt64, expiry.NoCutoff
	for _, r := range policy {
		if slices.ContainsFunc(r.Matchers, excludes) {
			continue
		}
		lowest, highest = min(lowest, r.Cutoff), max(highest, r.Cutoff)
		if !slices.ContainsFunc(r.Matchers, isOpen) { // The first matching rule applies.
			return lowest, highest
		}
	}
	return expiry.NoCutoff, highest
}
