// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

func TestCanceledQueryIsNotRetried(t *testing.T) {
	o, canceled := newOptions(t, newStorage(t), 1e6), 0
	o.Queries = querystats.New("n1")
	o.Source = storage.QueryableFunc(func(_, _ int64) (storage.Querier, error) {
		for _, q := range o.Queries.Active().Queries {
			o.Queries.Cancel(q.ID)
			canceled++
		}
		return storage.NoopQuerier(), nil
	})
	_, err := oneRule(t, "x").Evaluate(t.Context(), o, 0, 99*minute)
	require.ErrorIs(t, err, readbudget.ErrCanceled)
	require.Equal(t, 1, canceled)
}
