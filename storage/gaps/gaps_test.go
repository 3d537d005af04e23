// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gaps

import (
	"math"
	"net/http"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// emptyStorage calls opened whenever a querier is opened.
type emptyStorage struct{ opened func() }

func (s emptyStorage) Querier(int64, int64) (storage.Querier, error) {
	s.opened()
	return storage.NoopQuerier(), nil
}

func (s emptyStorage) ChunkQuerier(int64, int64) (storage.ChunkQuerier, error) {
	s.opened()
	return storage.NoopChunkedQuerier(), nil
}

func listOf(gaps *[]Gap) *List {
	return NewList(Source{Kinds: math.MaxUint8, Find: func(int64, int64) []Gap { return *gaps }})
}

func TestEachReaderLearnsOfItsGaps(t *testing.T) {
	for name, c := range map[string]struct {
		gap           Gap
		warns, backup bool
		status        int // Of the error for a program, or 0.
	}{
		"running migration": {Gap{Kind: Migration, Closing: true}, true, true, http.StatusServiceUnavailable},
		"failed migration":  {Gap{Kind: Migration}, true, true, http.StatusUnprocessableEntity},
		"unreadable block":  {Gap{Kind: Bucket}, true, true, http.StatusUnprocessableEntity},
		"unlisted bucket":   {Gap{Kind: Unlisted}, true, true, http.StatusServiceUnavailable},
		"downsampled":       {Gap{Kind: Downsampled}, true, false, http.StatusUnprocessableEntity},
		"retention":         {Gap{Kind: Expired}, true, false, 0},
		"inherited delete":  {Gap{Kind: Inherited}, true, false, 0},
		"island":            {Gap{Kind: Island}, true, false, 0},
		"unmerged":          {Gap{Kind: Unmerged}, false, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c.gap.From, c.gap.To, c.gap.Text = 10, 20, name
			list, source := listOf(&[]Gap{c.gap}), emptyStorage{func() {}}
			require.Equal(t, c.backup, len(list.In(ForBackups, 0, 10)) == 1)
			require.Equal(t, c.gap.Closing, len(list.Closing()) == 1)
			require.Empty(t, list.In(math.MaxUint8, 0, 9))
			require.Empty(t, list.In(math.MaxUint8, 21, 30))

			q, err := list.Warn(source).Querier(20, 30)
			require.NoError(t, err)
			require.Equal(t, c.warns, len(q.Select(t.Context(), false, nil).Warnings()) == 1)

			q, err = list.Refuse(ForPrograms, source).Querier(20, 30)
			require.NoError(t, err)
			chunks, err := list.Refuse(ForPrograms, source).ChunkQuerier(20, 30)
			require.NoError(t, err)
			_, _, namesErr := q.LabelNames(t.Context(), nil)
			_, _, valuesErr := chunks.LabelValues(t.Context(), "job", nil)
			for _, err := range []error{namesErr, valuesErr, q.Select(t.Context(), false, nil).Err(), chunks.Select(t.Context(), false, nil).Err()} {
				if c.status == 0 {
					require.NoError(t, err)
					continue
				}
				require.EqualError(t, err, name)
				require.Equal(t, c.status, err.(*readbudget.Error).Status())
			}
		})
	}
}

func TestGapChangesWhileQuerierOpens(t *testing.T) {
	one := []Gap{{Kind: Migration, Text: "gap"}}
	for name, c := range map[string]struct{ before, after []Gap }{"closes": {one, nil}, "begins": {nil, one}} {
		current := c.before
		source := emptyStorage{func() { current = c.after }}
		_, found, err := Open(listOf(&current), ForQueries, 0, 0, source.Querier)
		require.NoError(t, err)
		require.Equal(t, one, found, name)
	}
}
