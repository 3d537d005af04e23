// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/selectorset"
)

// fewScans is the number of passes over the values of a label that cost about as much as one pass
// with a selectorset.Set.
const fewScans = 16

// postingsForAny returns the series of an index that match at least one of the selectors.
func postingsForAny(ctx context.Context, ir tsdb.IndexReader, selectors [][]*labels.Matcher) index.Postings {
	var separate, scanning [][]*labels.Matcher
	scans := 0
	for _, selector := range selectors {
		n := scansOf(selector...)
		if n == 0 {
			separate = append(separate, selector)
		} else {
			scanning, scans = append(scanning, selector), scans+n
		}
	}
	var all []index.Postings
	if scans > fewScans {
		all = append(all, scanOnce(ctx, ir, scanning))
	} else {
		separate = selectors
	}
	for _, selector := range separate {
		// Clone, because PostingsForMatchers sorts its arguments.
		p, err := tsdb.PostingsForMatchers(ctx, ir, slices.Clone(selector)...)
		if err != nil {
			return index.ErrPostings(err)
		}
		all = append(all, p)
	}
	return index.Merge(ctx, all...)
}

// scansOf returns how often TSDB tests every value of a label for the matchers: once for each branch
// of a regular expression that is not a list of values.
func scansOf(matchers ...*labels.Matcher) (n int) {
	for _, m := range matchers {
		isRegexp := m.Type == labels.MatchRegexp || m.Type == labels.MatchNotRegexp
		if isRegexp && len(m.SetMatches()) == 0 {
			n += 1 + strings.Count(m.Value, "|")
		}
	}
	return n
}

// scanOnce is like postingsForAny, but visits each label value and each series at most once.
func scanOnce(ctx context.Context, ir tsdb.IndexReader, selectors [][]*labels.Matcher) index.Postings {
	set, p := selectorset.New(selectors), candidatesOf(ctx, ir, selectors)
	var matching []promstorage.SeriesRef
	var sb labels.ScratchBuilder
	var chks []chunks.Meta
	for p.Next() {
		if err := progress.Advance(ctx); err != nil {
			return index.ErrPostings(err)
		}
		if err := ir.Series(p.At(), &sb, &chks); err != nil {
			return index.ErrPostings(err)
		}
		if set.Matches(sb.Labels()) {
			matching = append(matching, p.At())
		}
	}
	if err := p.Err(); err != nil {
		return index.ErrPostings(err)
	}
	return index.NewListPostings(matching)
}

// candidatesOf returns a superset of the series that match the selectors. It spares a delete of a few
// metrics from reading all series of a block, which may be in object storage.
func candidatesOf(ctx context.Context, ir tsdb.IndexReader, selectors [][]*labels.Matcher) index.Postings {
	byLabel := map[string][][]*labels.Matcher{}
	for _, selector := range selectors {
		required := slices.DeleteFunc(slices.Clone(selector), func(m *labels.Matcher) bool { return m.Matches("") })
		if len(required) == 0 {
			name, value := index.AllPostingsKey()
			p, err := ir.Postings(ctx, name, value)
			if err != nil {
				return index.ErrPostings(err)
			}
			return p
		}
		// The regular expression is usually what tells the selectors apart.
		m := slices.MaxFunc(required, func(a, b *labels.Matcher) int { return scansOf(a) - scansOf(b) })
		byLabel[m.Name] = append(byLabel[m.Name], []*labels.Matcher{m})
	}
	var all []index.Postings
	for name, matchers := range byLabel {
		set := selectorset.New(matchers)
		all = append(all, ir.PostingsForLabelMatching(ctx, name, func(value string) bool {
			return set.Matches(labels.FromStrings(name, value))
		}))
	}
	return index.Merge(ctx, all...)
}
