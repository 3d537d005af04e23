// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// A delete that a node missed removes the same series from its memtable file as it did from the
// memtables of the other nodes, even if the selector also matches the empty label set.
func TestLinkMemtableAppliesDeletes(t *testing.T) {
	for _, c := range []struct {
		matcher *labels.Matcher
		kept    string
	}{
		{labels.MustNewMatcher(labels.MatchEqual, "__name__", "a"), "b"},
		{labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "a"), "a"},
		{labels.MustNewMatcher(labels.MatchNotRegexp, "__name__", "b|c"), "b"},
		{labels.MustNewMatcher(labels.MatchRegexp, "__name__", "b|"), "a"},
	} {
		t.Run(c.matcher.String(), func(t *testing.T) {
			x := openManual(t)
			x.fill("a", base, 3)
			x.fill("b", base, 3)
			src, dst := t.TempDir(), t.TempDir()
			snapshot := x.Snapshot()
			defer snapshot.Release()
			files, err := snapshot.Persist(t.Context(), src)
			require.NoError(t, err)
			require.True(t, files[0].IsMemtable())
			missed := Deletion{Mint: 0, Maxt: 2 * base, Selectors: [][]*labels.Matcher{{c.matcher}}}
			files[0], err = LinkBlock(t.Context(), src, dst, files[0], []Deletion{missed})
			require.NoError(t, err)

			got, want := openManual(t), openManual(t)
			require.NoError(t, got.reset(dst, files, NoTime))
			want.fill(c.kept, base, 3)
			require.Equal(t, want.all(), got.all())
		})
	}
}
