// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"log/slog"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

func TestSlowClientDoesNotStopTheUpkeep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := readbudget.New(readbudget.Options{Logger: slog.New(slog.DiscardHandler)})
		defer budget.Close()
		d := newTestDB(t, 2*testMinFree)
		for range 3 {
			d.scrape(time.Now().UnixMilli())
			d.crash() // The restart writes a block.
			require.NoError(t, d.Maintain(t.Context()))
			time.Sleep(Window)
		}
		limited, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		ctx, read := budget.Begin(limited, readbudget.KindExport, "")
		defer read.End()
		q, err := d.Querier(0, math.MaxInt64)
		require.NoError(t, err)
		q.Select(ctx, true, nil, AllSeries)
		read.BeginWrite()
		context.AfterFunc(ctx, func() { assert.NoError(t, q.Close()) })

		d.SetMergedFrom(0)
		require.NoError(t, d.Maintain(t.Context()))
		require.ErrorContains(t, read.Err(), "obsolete files")
	})
}
