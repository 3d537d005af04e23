// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Every call returns the same result as on TSDB's MemPostings, for both dense and sparse postings
// lists.
func TestPostings(t *testing.T) {
	ctx := t.Context()
	rng := rand.New(rand.NewPCG(5, 6))
	table, want := New(), index.NewMemPostings()
	names := []string{"all", "tens", "rare", "late", "own", "none"}
	for i := range 40_000 {
		own := map[string]string{"all": "x", "tens": fmt.Sprint(i % 10), "own": fmt.Sprint(i)}
		if rng.IntN(300) == 0 {
			own["rare"] = fmt.Sprint(rng.IntN(40))
		}
		if i%1000 < 100 { // Deltas of one and of two bytes share a segment.
			own["rare"] = "7"
		}
		if i > 30_000 {
			own["late"] = fmt.Sprint(rng.IntN(2000))
		}
		ls := labels.FromMap(own)
		want.Add(table.Add(ls), ls)
	}
	x := indexReader{reader: &reader{Table: table}}
	equal := func(want, got index.Postings, what ...any) {
		t.Helper()
		for {
			a, b := false, false
			if rng.IntN(3) > 0 {
				a, b = want.Next(), got.Next()
			} else {
				to := max(1, want.At()+storage.SeriesRef(rng.IntN(1<<rng.IntN(14))))
				a, b = want.Seek(to), got.Seek(to)
			}
			require.Equal(t, a, b, what)
			require.NoError(t, got.Err())
			if !a {
				require.False(t, got.Next())
				return
			}
			require.Equal(t, want.At(), got.At(), what)
		}
	}
	for range 100 {
		for _, name := range names {
			values := make([]string, rng.IntN(5))
			for i := range values {
				values[i] = fmt.Sprint(rng.IntN(1 << rng.IntN(16)))
			}
			got, err := x.Postings(ctx, name, values...)
			require.NoError(t, err)
			equal(want.Postings(ctx, name, values...), got, name, values)
			match := func(s string) bool { return strings.HasSuffix(s, "7") }
			equal(want.PostingsForLabelMatching(ctx, name, match), x.PostingsForLabelMatching(ctx, name, match), name)
		}
	}
	for _, name := range names {
		equal(want.PostingsForAllLabelValues(ctx, name), x.PostingsForAllLabelValues(ctx, name), name)
		got, err := x.LabelValues(ctx, name, nil)
		require.NoError(t, err)
		require.Equal(t, want.LabelValues(ctx, name, nil), got)
		hints := &storage.LabelHints{Limit: 7}
		got, err = x.LabelValues(ctx, name, hints)
		require.NoError(t, err)
		require.Equal(t, want.LabelValues(ctx, name, hints), got)
	}
	name, value := index.AllPostingsKey()
	got, err := x.Postings(ctx, name, value)
	require.NoError(t, err)
	equal(want.Postings(ctx, name, value), got)
	known, err := x.LabelNames(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"all", "late", "own", "rare", "tens"}, known)
	for theirs, ours := want.Symbols(), x.Symbols(); theirs.Next(); {
		require.True(t, ours.Next())
		require.Equal(t, theirs.At(), ours.At())
	}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorIs(t, x.PostingsForLabelMatching(canceled, "own", func(string) bool { return true }).Err(), context.Canceled)
}

// Postings can be read while series are added, and contain exactly the series that existed when
// they were created.
func TestPostingsGrow(t *testing.T) {
	table := New()
	var readers sync.WaitGroup
	for i := range 100 {
		for range 200 {
			table.Add(labels.FromStrings("a", "x", "b", fmt.Sprint(i%7)))
		}
		r, err := table.Reader(0, 1).Index()
		require.NoError(t, err)
		p, err := tsdb.PostingsForMatchers(t.Context(), r, labels.MustNewMatcher(labels.MatchEqual, "a", "x"), labels.MustNewMatcher(labels.MatchNotEqual, "b", "9"))
		require.NoError(t, err)
		readers.Go(func() {
			refs, err := index.ExpandPostings(p)
			assert.NoError(t, err)
			assert.Len(t, refs, 200*(i+1))
		})
	}
	readers.Wait()
}
