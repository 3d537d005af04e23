// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

// decodeSeries returns the same as TSDB's decoder, and rejects every truncated entry.
func TestDecodeSeries(t *testing.T) {
	series, _ := randomSeries(500)
	table := &makeBlocks(t, 1, series)[0].series
	require.NoError(t, table.open())
	stock := index.Decoder{LookupSymbol: func(_ context.Context, n uint32) (string, error) { return table.symbol(int(n)), nil }}
	rnd := rand.New(rand.NewPCG(1, 0))
	for range 200 {
		var e encoding.Encbuf
		numLabels, numChunks := rnd.IntN(5), rnd.IntN(5)
		e.PutUvarint(numLabels)
		for range 2 * numLabels {
			e.PutUvarint(rnd.IntN(table.numSymbols))
		}
		e.PutUvarint(numChunks)
		for range 3 * numChunks {
			e.PutUvarint64(rnd.Uint64() >> rnd.IntN(64))
		}
		var want, got labels.ScratchBuilder
		var wantMetas, gotMetas []chunks.Meta
		require.NoError(t, stock.Series(e.B, &want, &wantMetas))
		require.NoError(t, table.decodeSeries(e.B, &got, &gotMetas))
		require.Equal(t, want.Labels(), got.Labels())
		require.Equal(t, wantMetas, gotMetas)
		require.Error(t, table.decodeSeries(e.B[:rnd.IntN(len(e.B))], &got, &gotMetas))
	}
}
