// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/schema"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// targetLabels identify the target that an info series describes.
var targetLabels = []string{model.InstanceLabel, model.JobLabel}

// infoCall is a call of info. Whatever may be an error abandons the evaluation.
type infoCall struct {
	*evaluator
	names, data labels.Selector // the matchers for the info series' names, and for their other labels
	infos       *table          // with the times of the samples as values
}

func (e *evaluator) info(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	base := e.operand(&n.Args[0], e.eval(&n.Args[0], g))
	if base == nil {
		return nil
	}
	x := &infoCall{evaluator: e}
	x.parseMatchers(n.Args[1:])
	x.selectInfos(base)
	counts := countInputs(base, x.infos)
	t := x.enrich(base)
	e.order.operand, t.miscounted = unstable, true
	e.holdTable(e.held, 0, counts, t)
	return e.replace(slot, t)
}

func (x *infoCall) parseMatchers(selectors parser.Expressions) {
	for _, s := range selectors {
		for _, m := range s.(*parser.VectorSelector).LabelMatchers {
			if m.Name == model.MetricNameLabel {
				x.names = append(x.names, m)
			} else {
				x.data = append(x.data, m)
			}
		}
	}
	switch {
	case len(x.names) == 0:
		x.names = append(x.names, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info"))
	case !slices.ContainsFunc(x.names, func(m *labels.Matcher) bool { return m.Type == labels.MatchEqual || m.Type == labels.MatchRegexp }):
		x.names = append(x.names, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+_info"))
	}
}

// selectInfos reads the info series for the targets of base. It makes the engine's calls of Select,
// because the statistics count the series that they return.
func (x *infoCall) selectInfos(base *table) {
	var kinds [4][2]map[string]bool // the values of the target labels, by which of them a series has
	for _, ls := range base.labels {
		if x.names.Matches(ls) { // Info series are not enriched.
			continue
		}
		instance, job := ls.Get(model.InstanceLabel), ls.Get(model.JobLabel)
		kind := &kinds[2*countIf(instance != "")+countIf(job != "")]
		if kind[0] == nil {
			kind[0], kind[1] = map[string]bool{}, map[string]bool{}
		}
		kind[0][instance], kind[1][job] = true, true
	}
	g := base.grid
	hints := &storage.SelectHints{Start: g.start - x.lookback.Milliseconds() + 1, End: g.end, Step: g.interval, Func: "info"}
	var series []storage.Series
	for _, kind := range kinds[1:] {
		if kind[0] == nil {
			continue
		}
		set := x.Select(hints, slices.Concat(labels.Selector{anyOf(targetLabels[0], kind[0]), anyOf(targetLabels[1], kind[1])}, x.data, x.names))
		for set.Next() {
			s, ok := set.At().(seriesutil.SharedSeries)
			if !ok {
				abandon()
			}
			series = append(series, s)
		}
		check(set.Err())
		x.warnings.Merge(set.Warnings())
	}
	x.infos = x.tabulate(x.latest(selected{series: series}, g, true, func(w *window, c *column) {
		w.selectTimes(c)
		if len(w.histograms) > 0 {
			abandon()
		}
	}))
}

// anyOf returns a matcher for a set of values.
func anyOf(name string, values map[string]bool) *labels.Matcher {
	patterns := slices.Sorted(maps.Keys(values))
	for i, v := range patterns {
		patterns[i] = regexp.QuoteMeta(v)
	}
	m, err := labels.NewMatcher(labels.MatchRegexp, name, strings.Join(patterns, "|"))
	check(err)
	return m
}

// target holds the info series of one target.
type target struct {
	series   []int        // indexes into infoCall.infos
	variants []variant    // The first one has no series.
	atStep   cells[int32] // indexes into variants
}

// variant is a set of info series that describe a target at some of the steps from first to end.
type variant struct {
	series     []int
	first, end int
}

// findVariants chooses the newest series of each info metric at each step.
func (x *infoCall) findVariants(t *target) {
	g, names, columns := x.infos.grid, make([]string, len(t.series)), make([]*column, len(t.series))
	for k, i := range t.series {
		names[k], columns[k] = x.infos.labels[i].Get(model.MetricNameLabel), x.infos.columns[i]
	}
	first, end := extent(columns)
	t.variants = []variant{{end: g.steps}}
	var chosen []int
	at := 0
	for i := range t.atStep.cover(x.evaluator, g, first, end) {
		step := first + i
		chosen = chosen[:0]
		for k, c := range columns {
			if isAbsent(c.at(step)) {
				continue
			}
			switch rival := slices.IndexFunc(chosen, func(other int) bool { return names[other] == names[k] }); {
			case rival < 0:
				chosen = append(chosen, k)
			case columns[chosen[rival]].at(step) < c.at(step):
				chosen[rival] = k
			case columns[chosen[rival]].at(step) == c.at(step):
				abandon()
			}
		}
		if !slices.Equal(t.variants[at].series, chosen) {
			x.interrupt()
			at = slices.IndexFunc(t.variants, func(v variant) bool { return slices.Equal(v.series, chosen) })
			if at < 0 {
				at, t.variants = len(t.variants), append(t.variants, variant{series: slices.Clone(chosen), first: step})
			}
		}
		t.atStep.values[i], t.variants[at].end = int32(at), max(t.variants[at].end, step+1)
	}
}

// enrich returns the series of base with the labels of their targets. It reuses the columns.
func (x *infoCall) enrich(base *table) *table {
	var targets []target
	by := x.newGrouping(targetLabels, true)
	for i, ls := range x.infos.labels {
		t, _ := groupOf(by, &targets, ls)
		t.series = append(t.series, i)
	}
	for i := range targets {
		x.findVariants(&targets[i])
	}
	unknown := &target{variants: []variant{{end: base.grid.steps}}}
	needsInfo := !x.data.Matches(labels.EmptyLabels())
	out, results, b := &table{grid: base.grid}, &grouping{arena: x.scratch}, labels.NewBuilder(labels.EmptyLabels())
	for i, ls := range base.labels {
		x.interrupt()
		t, isInfo := unknown, x.names.Matches(ls)
		index, found := by.find(ls)
		if found && !isInfo {
			t = &targets[index]
		}
		for k, v := range t.variants {
			if k == 0 && needsInfo && !isInfo {
				continue
			}
			c := x.stepsOf(base.columns[i], t, k)
			if c == nil {
				continue
			}
			enriched := x.addLabels(b, ls, t, v)
			switch result, isNew := groupOf(results, &out.columns, enriched); {
			case isNew:
				*result, out.labels = c, append(out.labels, enriched)
				x.allocate(groupBytes(enriched))
			case overlap(*result, c):
				abandon()
			default:
				*result = union(*result, c)
				x.allocate(8 * len((*result).values))
			}
		}
	}
	return out
}

// stepsOf returns the points of c at which t has the variant with the given index, or nil.
func (x *infoCall) stepsOf(c *column, t *target, index int) *column {
	first, end := max(c.first, t.variants[index].first), min(c.end(), t.variants[index].end)
	steps := 0
	for step := first; step < end; step++ {
		steps += countIf(t.atStep.at(step) == int32(index))
	}
	switch steps {
	case 0:
		return nil
	case len(c.values):
		return c
	}
	out := x.newColumn(first, end-first)
	x.allocate(out.bytes())
	for i := range out.values {
		out.values[i] = absent
		if t.atStep.at(first+i) == int32(index) {
			out.copyPoint(i, c, first+i-c.first)
		}
	}
	if out.isEmpty() {
		return nil
	}
	return out
}

// addLabels returns base with the labels of the info series in v that it lacks.
func (x *infoCall) addLabels(b *labels.Builder, base labels.Labels, t *target, v variant) labels.Labels {
	b.Reset(base)
	for _, k := range v.series {
		x.infos.labels[t.series[k]].Range(func(l labels.Label) {
			isWanted := len(x.data) == 0 || slices.ContainsFunc(x.data, func(m *labels.Matcher) bool { return m.Name == l.Name })
			if !isWanted || schema.IsMetadataLabel(l.Name) || base.Has(l.Name) {
				return
			}
			other := b.Get(l.Name)
			if other != "" && other != l.Value {
				abandon()
			}
			b.Set(l.Name, l.Value)
		})
	}
	return b.Labels()
}
