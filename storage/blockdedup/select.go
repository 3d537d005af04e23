// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	// maxMetrics is the number of metrics whose families a seriesSet keeps. In label order, few other
	// metrics lie between the buckets and the sum of a histogram.
	maxMetrics = 8
	// bytesPerCopy is the memory that a query holds for one series of one replica.
	bytesPerCopy = 256
)

// seriesSet is the result of Merge.Select.
type seriesSet struct {
	merge    *Merge
	ctx      context.Context
	matchers []*labels.Matcher
	join     *join
	metrics  []metric // Least recently loaded first.
	current  *member
	err      error
}

// metric holds the families of one base name, including the members that the query does not select.
type metric struct {
	name     string
	prefix   []labels.Label // The labels that sort before the metric name.
	families map[uint64]*family
}

// Next implements storage.SeriesSet.
func (s *seriesSet) Next() bool {
	if s.err != nil {
		return false
	}
	m := s.join.next(stored + 1)
	if m == nil {
		return false
	}
	if key, grouped := seriesutil.FamilyKey(m.labels); grouped {
		if f := s.familiesOf(m.labels)[key]; f != nil {
			m = cmp.Or(f.find(m.labels), m)
		}
	}
	if m.family == nil {
		s.add(&family{merge: s.merge, ctx: s.ctx}, m)
	}
	s.current = m
	return s.err == nil
}

func (s *seriesSet) add(f *family, m *member) {
	m.family, f.members = f, append(f.members, m)
	if s.err == nil {
		s.err = s.merge.reserve(bytesPerCopy * len(m.copies))
	}
}

// familiesOf returns the families of the metric that a series belongs to.
func (s *seriesSet) familiesOf(ls labels.Labels) map[uint64]*family {
	x := metric{name: seriesutil.BaseName(ls.Get(model.MetricNameLabel)), families: map[uint64]*family{}}
	// Series are sorted by these labels first, so a metric comes up again for each of their values.
	ls.Range(func(l labels.Label) {
		if l.Name < model.MetricNameLabel {
			x.prefix = append(x.prefix, l)
		}
	})
	for _, known := range s.metrics {
		if known.name == x.name && slices.Equal(known.prefix, x.prefix) {
			return known.families
		}
	}
	ms := slices.DeleteFunc(slices.Clone(s.matchers), func(m *labels.Matcher) bool {
		return m.Name == model.MetricNameLabel || seriesutil.IsMemberLabel(m.Name)
	})
	ms = append(ms, nameMatcher(x.name))
	for _, l := range x.prefix {
		ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	}
	j := s.merge.join(s.ctx, ms)
	for m := j.next(stored); m != nil && s.err == nil; m = j.next(stored) {
		if key, grouped := seriesutil.FamilyKey(m.labels); grouped {
			if x.families[key] == nil {
				x.families[key] = &family{merge: s.merge, ctx: s.ctx}
			}
			s.add(x.families[key], m)
		}
	}
	s.err = cmp.Or(s.err, j.err)
	if len(s.metrics) == maxMetrics {
		s.metrics = slices.Delete(s.metrics, 0, 1)
	}
	s.metrics = append(s.metrics, x)
	return x.families
}

// nameMatcher returns a matcher for the metric names that have the given base name.
func nameMatcher(base string) *labels.Matcher {
	// A foreign block may have a name that is not valid UTF-8, which a regular expression must be.
	base = strings.ReplaceAll(regexp.QuoteMeta(strings.ToValidUTF8(base, "\uFFFD")), "\uFFFD", ".+")
	names := []string{base}
	for _, suffix := range seriesutil.FamilySuffixes {
		names = append(names, base+suffix)
	}
	return labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, strings.Join(names, "|"))
}

// FamilyMatchers extends matchers to the other members of the selected families, which
// Merge.Select reads too. It cannot extend a regular expression for the metric name.
func FamilyMatchers(ms []*labels.Matcher) (out []*labels.Matcher) {
	for _, m := range ms {
		if m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual {
			m = nameMatcher(seriesutil.BaseName(m.Value))
		}
		if !seriesutil.IsMemberLabel(m.Name) {
			out = append(out, m)
		}
	}
	if len(out) == 0 {
		return ms
	}
	return out
}

// At implements storage.SeriesSet.
func (s *seriesSet) At() storage.Series { return s.current }

// Err implements storage.SeriesSet.
func (s *seriesSet) Err() error { return cmp.Or(s.err, s.join.err) }

// Warnings implements storage.SeriesSet.
func (s *seriesSet) Warnings() annotations.Annotations { return s.join.warnings() }
