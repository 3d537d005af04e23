// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"regexp"
	"slices"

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
	if v.labels, v.table = out, nil; !alike && !areDistinct(out) {
		return nil
	}
	return v
}

func areDistinct(all []labels.Labels) bool {
	seen := make(map[uint64]struct{}, len(all))
	for i, ls := range all {
		if seen[ls.Hash()] = struct{}{}; len(seen) <= i {
			return false
		}
	}
	return true
}

func (e *evaluator) labelReplace(n *parser.Call, g *grid) *vector {
	text := func(arg int) string { return n.Args[arg].(*parser.StringLiteral).Val }
	target, template, source := text(1), text(2), text(3)
	pattern, err := regexp.Compile("^(?s:" + text(4) + ")$")
	// The engine removes a restored type or unit again if the operand had dropped it.
	if err != nil || isInvalidName(n.Args[1]) || target == model.MetricTypeLabel || target == model.MetricUnitLabel {
		return nil
	}
	v := e.eval(&n.Args[0], g)
	if v == nil {
		return nil
	}
	b, out := labels.NewBuilder(labels.EmptyLabels()), slices.Clone(v.labels)
	for i, ls := range out {
		e.interrupt()
		old := ls.Get(source)
		if match := pattern.FindStringSubmatchIndex(old); match != nil {
			b.Reset(ls)
			out[i] = b.Set(target, string(pattern.ExpandString(nil, template, old, match))).Labels()
			e.allocate(int(out[i].ByteSize()))
		}
	}
	if !areDistinct(out) {
		return nil
	}
	v.labels, v.table = out, nil
	return v
}
