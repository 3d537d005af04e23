// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The race detector makes sync.Pool drop a quarter of the read buffers, which would count as garbage.
//go:build !race

package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDigestLeavesNoGarbage(t *testing.T) {
	const series = 3000
	f := newFSM(t, "")
	storeHour(t, f, 0, series)
	storeHour(t, f, 1, series)
	addLiveSeries(t, f, series)
	_, bytes := digestCost(t, f, 2, series)
	require.Less(t, bytes/series, uint64(32), "bytes per series")
}
