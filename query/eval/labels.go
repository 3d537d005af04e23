// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/schema"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// dropNames removes the metric names of v. It returns nil if that makes two series equal, which is
// an error if both have a point at the same step.
func (e *evaluator) dropNames(v *vector) *vector {
	if v == nil || len(v.labels) == 0 {
		return v
	}
	// Distinct series stay distinct if they lose the same name and nothing else.
	name := v.labels[0].Get(model.MetricNameLabel)
	isName := func(label string) bool { return label == model.MetricNameLabel }
	nameBytes := v.labels[0].ByteSize() - v.labels[0].DropReserved(isName).ByteSize()
	alike, out := true, seriesutil.Make[labels.Labels](e.arena, len(v.labels))
	for i, ls := range v.labels {
		out[i] = ls.DropReserved(schema.IsMetadataLabel)
		alike = alike && ls.ByteSize()-out[i].ByteSize() == nameBytes && (name == "" || ls.Get(model.MetricNameLabel) == name)
	}
	v.labels, v.table = out, nil
	if !alike && !areDistinct(out) {
		return nil
	}
	return v
}

func areDistinct(all []labels.Labels) bool {
	seen := make(map[uint64]struct{}, len(all))
	for i, ls := range all {
		seen[ls.Hash()] = struct{}{}
		if len(seen) <= i {
			return false
		}
	}
	return true
}

func stringArgument(n *parser.Call, i int) string { return n.Args[i].(*parser.StringLiteral).Val }

func (e *evaluator) labelReplace(n *parser.Call, g *grid) *vector {
	template, source := stringArgument(n, 2), stringArgument(n, 3)
	pattern, err := regexp.Compile("^(?s:" + stringArgument(n, 4) + ")$")
	if err != nil {
		return nil
	}
	type replacement struct {
		value   string
		matches bool
	}
	const maxKnown = 1 << 10
	known := map[string]replacement{} // Most labels have few values, and matching one is slow.
	return e.setLabel(n, g, func(ls labels.Labels) (string, bool) {
		old := ls.Get(source)
		r, ok := known[old]
		if ok {
			return r.value, r.matches
		}
		match := pattern.FindStringSubmatchIndex(old)
		if match != nil {
			r = replacement{string(pattern.ExpandString(nil, template, old, match)), true}
		}
		if len(known) < maxKnown {
			known[old] = r
		}
		return r.value, r.matches
	})
}

func (e *evaluator) labelJoin(n *parser.Call, g *grid) *vector {
	if slices.ContainsFunc(n.Args[3:], isInvalidName) {
		return nil
	}
	values := make([]string, len(n.Args)-3)
	return e.setLabel(n, g, func(ls labels.Labels) (string, bool) {
		for i := range values {
			values[i] = ls.Get(stringArgument(n, 3+i))
		}
		return strings.Join(values, stringArgument(n, 2)), true
	})
}

// setLabel evaluates the first argument of n, and sets the label that the second one names wherever
// value returns true.
func (e *evaluator) setLabel(n *parser.Call, g *grid, value func(labels.Labels) (string, bool)) *vector {
	// The engine removes a restored type or unit again if the operand had dropped it.
	target := stringArgument(n, 1)
	if isInvalidName(n.Args[1]) || target == model.MetricTypeLabel || target == model.MetricUnitLabel {
		return nil
	}
	v := e.eval(&n.Args[0], g)
	if v == nil {
		return nil
	}
	b, out, overwrites := labels.NewBuilder(labels.EmptyLabels()), slices.Clone(v.labels), false
	for i, ls := range out {
		e.interrupt()
		overwrites = overwrites || ls.Has(target)
		if text, ok := value(ls); ok {
			b.Reset(ls)
			out[i] = b.Set(target, text).Labels()
			e.allocate(int(out[i].ByteSize()))
		}
	}
	if overwrites && !areDistinct(out) {
		return nil
	}
	v.labels, v.table = out, nil
	return v
}
