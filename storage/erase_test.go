// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCleanRemovesLabelValues(t *testing.T) {
	x := openManual(t)
	x.fill("kept", base, 10)
	x.fill("leaked", base, 10)
	x.freezeFlush()
	require.NotEmpty(t, fileWith(t, x.opts.Dir, "leaked"))
	x.delete("leaked", math.MinInt64, math.MaxInt64)
	want := x.all()
	require.NoError(t, x.Clean(t.Context()))
	x.noLeftovers()
	require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.Equal(t, want, x.all())
}

// Each block of a flush gets the symbols of the whole memtable, so a block without tombstones can have
// the labels of a deleted series.
func TestEraseRemovesSymbolsOfOtherBlocks(t *testing.T) {
	x := openManual(t)
	x.fill("leaked", base, 10)
	x.fill("early", base, 10)
	x.fill("late", base+partition, 10)
	x.freezeFlush()
	before := x.BlockMetas()
	require.Len(t, before, 2)
	require.NoError(t, x.Erase(t.Context()))
	require.Equal(t, before, x.BlockMetas(), "a symbol that another block uses is no reason for a rewrite")

	x.delete("leaked", math.MinInt64, math.MaxInt64)
	want := x.all()
	require.NoError(t, x.Clean(t.Context()))
	x.noLeftovers()
	require.NotEmpty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.NoError(t, x.Erase(t.Context()))
	x.noLeftovers()
	require.Empty(t, fileWith(t, x.opts.Dir, "leaked"))
	require.Equal(t, want, x.all())
}
