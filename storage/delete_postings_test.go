// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// meteredIndex counts the passes over the values of a label, and the series that are read.
type meteredIndex struct {
	tsdb.IndexReader
	scans, series int
}

func (m *meteredIndex) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	m.scans++
	return m.IndexReader.PostingsForLabelMatching(ctx, name, match)
}

func (m *meteredIndex) Series(ref promstorage.SeriesRef, sb *labels.ScratchBuilder, chks *[]chunks.Meta) error {
	m.series++
	return m.IndexReader.Series(ref, sb, chks)
}

func indexOfSeries(t *testing.T, all []labels.Labels) tsdb.IndexReader {
	var series []promstorage.Series
	for _, ls := range all {
		series = append(series, promstorage.NewListSeries(ls, chunks.GenerateSamples(0, 1)))
	}
	dir, err := tsdb.CreateBlock(series, t.TempDir(), 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	b, err := blockfile.Open(dir)
	require.NoError(t, err)
	ir, err := b.Index()
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, ir.Close())
		require.NoError(t, b.Close())
	})
	return ir
}

func TestPostingsOfDeletionAgreeWithMatches(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 0))
	var all []labels.Labels
	for range 300 {
		all = append(all, drawSeries(r))
	}
	ir := indexOfSeries(t, all)
	for range 200 {
		d := Deletion{Selectors: drawSelectors(r, r.IntN(40)), Except: drawSelectors(r, oneOf(r, 0, 1, 30))}
		if r.IntN(2) == 0 { // Otherwise one of many selectors matches nearly every series.
			for i, selector := range d.Selectors {
				d.Selectors[i] = append(selector, labels.MustNewMatcher(labels.MatchRegexp, "a", fmt.Sprint(".+", r.IntN(30))))
			}
		}
		want, got := map[string]bool{}, map[string]bool{}
		for _, ls := range all {
			if d.Matches(ls) {
				want[ls.String()] = true
			}
		}
		refs, err := index.ExpandPostings(d.Postings(t.Context(), ir))
		require.NoError(t, err)
		var sb labels.ScratchBuilder
		for _, ref := range refs {
			require.NoError(t, ir.Series(ref, &sb, new([]chunks.Meta)))
			got[sb.Labels().String()] = true
		}
		require.Equal(t, want, got, "%v except %v", d.Selectors, d.Except)
	}
}

func TestCostOfDeletionPostings(t *testing.T) {
	var all []labels.Labels
	for i := range 1000 {
		all = append(all, labels.FromStrings("__name__", "m", "pod", fmt.Sprint("app-", i, "-x")))
	}
	ir := indexOfSeries(t, all)
	for name, x := range map[string]struct {
		pattern                  string
		selectors, scans, series int
	}{
		"few expressions":  {".+-%d-.+", 3, 3, 0},
		"many expressions": {".+-%d-.+", 200, 1, 200},
		"many values":      {"app-%d-x", 200, 0, 0},
	} {
		var d Deletion
		for i := range x.selectors {
			d.Selectors = append(d.Selectors, append(named("m"), labels.MustNewMatcher(labels.MatchRegexp, "pod", fmt.Sprintf(x.pattern, i))))
		}
		metered := &meteredIndex{IndexReader: ir}
		refs, err := index.ExpandPostings(d.Postings(t.Context(), metered))
		require.NoError(t, err)
		require.Len(t, refs, x.selectors, name)
		require.Equal(t, []int{x.scans, x.series}, []int{metered.scans, metered.series}, name)
	}
}
