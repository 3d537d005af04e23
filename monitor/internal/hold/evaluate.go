// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hold

import (
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/almost"

	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
)

// Request is one evaluation of a rule.
type Request struct {
	Gap      pushgap.Gap
	Expr     parser.Expr
	Alerting bool
	Slot     time.Time // The time of the evaluation, without the query offset.
	Source   storage.Queryable
	// Run evaluates Expr on source, at a time that is earlier than the rule's by rewind.
	Run func(source storage.Queryable, rewind time.Duration) (promql.Vector, error)
}

// sinceOutage returns the time for which pushed series have not been up to date.
func (r *Request) sinceOutage() int64 { return r.Slot.Sub(r.Gap.Since).Milliseconds() }

// Outcome divides the result of a rule. An element that is in neither part has ended, unless the
// rule is fully held.
type Outcome struct {
	Extent rulegroups.Hold
	Valid  promql.Vector // The elements to record, or to alert on.
	Held   promql.Vector // The elements whose series and alerts must stay as they are.
}

// Evaluate evaluates a rule. PromQL does not tell which series an element comes from, so Evaluate
// repeats the query on other views of the storage, until every element is decided.
func (h *Hold) Evaluate(r Request) (Outcome, error) {
	in := &inputs{hold: h, Request: r, behind: map[selection]frozen{}}
	estimate, err := in.run(bestEstimate)
	if err != nil {
		return Outcome{}, err
	}
	affected := false
	for _, series := range in.behind {
		affected = affected || len(series) > 0
	}
	switch {
	case !affected:
		return Outcome{Valid: estimate}, nil
	case !in.readsOthers:
		return Outcome{Extent: rulegroups.FullyHeld, Held: estimate}, nil
	}
	d := &decision{in: in, views: map[view]map[uint64]promql.Sample{}, drifts: in.drifts()}
	out := Outcome{Extent: rulegroups.PartlyHeld}
	for _, x := range estimate {
		if r.Alerting && d.isValidAlert(x) || !r.Alerting && d.isValidRecord(x) {
			out.Valid = append(out.Valid, x)
		} else {
			out.Held = append(out.Held, x)
		}
	}
	if d.drifts { // The clock must not end an element either.
		for _, x := range d.elements(view{others: hidden, rewind: r.sinceOutage()}) {
			if _, exists := d.find(withoutBehind, x); !exists {
				out.Held = append(out.Held, x)
			}
		}
	}
	return out, d.err
}

func (in *inputs) run(v view) (promql.Vector, error) {
	return in.Run(in.source(v), time.Duration(v.rewind)*time.Millisecond)
}

// decision decides on the elements of a rule that reads both series that are behind and others.
type decision struct {
	in     *inputs
	drifts bool                              // See inputs.drifts.
	views  map[view]map[uint64]promql.Sample // The results so far, by label hash.
	err    error
}

// isValidAlert reports whether an element of the best estimate is about the series that are up to date.
func (d *decision) isValidAlert(x promql.Sample) bool {
	own, exists := d.find(withoutBehind, x)
	if d.drifts {
		return exists
	}
	if exists && sameValue(x, own) {
		return true
	}
	// It needs one of those series, as in a join, or has appeared because one of them has changed.
	if _, exists = d.find(onlyBehind, x); exists {
		_, exists = d.find(nothingNew, x)
	}
	return !exists
}

// isValidRecord reports whether an element's value is right whatever the missing samples are. A recorded
// value is permanent, so an estimate is not enough.
func (d *decision) isValidRecord(x promql.Sample) bool {
	if _, exists := d.find(onlyBehind, x); exists {
		return false
	}
	if own, exists := d.find(withoutBehind, x); exists {
		return sameValue(x, own)
	}
	joined, exists := d.find(withInfo, x) // Such a join only adds labels.
	return exists && sameValue(x, joined) && !d.drifts
}

// find returns the element with the labels of x in the rule's result on a view.
func (d *decision) find(v view, x promql.Sample) (promql.Sample, bool) {
	found, exists := d.elements(v)[x.Metric.Hash()]
	return found, exists
}

func (d *decision) elements(v view) map[uint64]promql.Sample {
	if d.views[v] == nil && d.err == nil {
		var result promql.Vector
		result, d.err = d.in.run(v)
		d.views[v] = make(map[uint64]promql.Sample, len(result))
		for _, x := range result {
			d.views[v][x.Metric.Hash()] = x
		}
	}
	return d.views[v]
}

// sameValue allows for rounding, because the order of a sum differs between views.
func sameValue(a, b promql.Sample) bool {
	const tolerance = 1e-9
	if a.H == nil || b.H == nil {
		return a.H == b.H && almost.Equal(a.F, b.F, tolerance)
	}
	return almost.Equal(a.H.Count, b.H.Count, tolerance) && almost.Equal(a.H.Sum, b.H.Sum, tolerance)
}

// drifts reports whether the rule sets a frozen value against one that keeps growing: any value against
// the clock, or a counter against another series. The estimate then changes merely because time passes.
func (in *inputs) drifts() (drifts bool) {
	parser.Inspect(in.Expr, func(node parser.Node, _ []parser.Node) error {
		op, ok := node.(*parser.BinaryExpr)
		if !ok || op.Op != parser.SUB && op.Op != parser.DIV && !op.Op.IsComparisonOperator() {
			return nil
		}
		a, b := in.describe(op.LHS), in.describe(op.RHS)
		drifts = drifts || a.driftsAgainst(b) || b.driftsAgainst(a)
		return nil
	})
	return drifts
}

// operand says what one side of a binary operator reads.
type operand struct{ clock, series, frozen, frozenCounter bool }

func (a operand) driftsAgainst(b operand) bool {
	return a.frozen && b.clock || a.frozenCounter && b.series
}

func (in *inputs) describe(expr parser.Expr) (o operand) {
	parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
		switch n := node.(type) {
		case *parser.Call:
			o.clock = o.clock || n.Func.Name == "time"
		case *parser.VectorSelector:
			isFrozen := in.readsBehind(n.LabelMatchers)
			inRange := slices.ContainsFunc(path, func(p parser.Node) bool {
				e, ok := p.(parser.Expr)
				return ok && e.Type() == parser.ValueTypeMatrix
			})
			o.series, o.frozen = true, o.frozen || isFrozen
			o.frozenCounter = o.frozenCounter || isFrozen && !inRange && strings.HasSuffix(n.Name, "_total")
		}
		return nil
	})
	return o
}
