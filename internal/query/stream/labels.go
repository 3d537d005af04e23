// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"regexp"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/schema"

	"github.com/deucaliondb/deucalion/internal/util/arena"
)

// metadataLabels are ignored when series are grouped or matched by all other labels.
var metadataLabels = []string{model.MetricNameLabel, model.MetricTypeLabel, model.MetricUnitLabel}

// grouping numbers label sets by some of their labels, in the order of first appearance.
type grouping struct {
	names   []string // sorted
	only    bool     // whether names lists the labels to compare, or those to ignore
	indexes map[string]int
	key     []byte
}

func newGrouping(names []string, only bool) *grouping {
	if names = slices.Clone(names); !only {
		names = append(names, metadataLabels...)
	}
	slices.Sort(names)
	return &grouping{names: names, only: only, indexes: map[string]int{}}
}

// find returns the group of ls, if it has been added.
func (g *grouping) find(ls labels.Labels) (index int, found bool) {
	if g.only {
		g.key = ls.BytesWithLabels(g.key, g.names...)
	} else {
		g.key = ls.BytesWithoutLabels(g.key, g.names...)
	}
	index, found = g.indexes[string(g.key)]
	return index, found
}

// groupOf returns the element of groups for ls. It appends a zero element for a new group.
func groupOf[T any](g *grouping, groups *[]T, ls labels.Labels) (group *T, isNew bool) {
	index, found := g.find(ls)
	if !found {
		index = len(*groups)
		g.indexes[string(g.key)], *groups = index, append(*groups, *new(T))
	}
	return &(*groups)[index], !found
}

// dropNames removes the metric names of v. It returns nil if that makes two series equal, which is
// an error if both have a point at the same step.
func (e *evaluator) dropNames(v *vector) *vector {
	if v == nil || len(v.labels) == 0 {
		return v
	}
	// Distinct series stay distinct if they lose the same name and nothing else.
	name := v.labels[0].Get(model.MetricNameLabel)
	nameBytes := v.labels[0].MatchLabels(true, model.MetricNameLabel).ByteSize()
	alike, out := true, arena.Make[labels.Labels](e.arena, len(v.labels))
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
