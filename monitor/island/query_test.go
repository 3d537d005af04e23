// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// A limit keeps the lowest strings of the local store, not those that were scraped first.
func TestLabelLimitKeepsLowest(t *testing.T) {
	i := activeIsland(t, 8<<20)
	app := i.store.Load().db.Appender(t.Context())
	for _, s := range []string{"e", "d", "c", "b", "a"} {
		_, err := app.Append(0, labels.FromStrings("job", "j", "pod", s, s, "1"), 0, 1, 1, nil, nil, storage.AOptions{})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	q, err := i.Source().Querier(0, 1)
	require.NoError(t, err)
	defer q.Close()
	for _, ms := range [][]*labels.Matcher{nil, {labels.MustNewMatcher(labels.MatchEqual, "job", "j")}} {
		values, _, err := q.LabelValues(t.Context(), "pod", &storage.LabelHints{Limit: 2}, ms...)
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, values, ms)
		names, _, err := q.LabelNames(t.Context(), &storage.LabelHints{Limit: 2}, ms...)
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, names, ms)
	}
}
