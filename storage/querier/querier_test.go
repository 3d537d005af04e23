// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

type panickingIndex struct{ tsdb.IndexReader }

func (panickingIndex) Postings(context.Context, string, ...string) (index.Postings, error) {
	panic("bad index")
}

// Remote sources are searched on goroutines of their own, where a panic would crash the process.
func TestPanicOfARemoteSourceReachesTheCaller(t *testing.T) {
	remote := &Source{Index: panickingIndex{}, MaxTime: 10, Ahead: func(p index.Postings, _ bool) index.Postings { return p }}
	q := &Querier{Sources: []*Source{remote}, MaxTime: 10, Note: func(err error) error { return err }}
	for _, function := range []string{"", "series"} {
		require.PanicsWithError(t, "unexpected error: bad index", func() {
			q.Select(t.Context(), true, &storage.SelectHints{End: 10, Func: function}, labels.MustNewMatcher(labels.MatchEqual, "a", "b"))
		})
	}
}
