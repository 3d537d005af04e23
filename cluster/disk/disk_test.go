// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDiskLevels(t *testing.T) {
	d := &Monitor{minFree: 1000}
	for _, c := range []struct {
		was  Level
		free int64
		want Level
	}{
		{OK, 1000, OK},
		{OK, 999, Low},
		{Low, 1099, Low},
		{Low, 1100, OK},
		{Low, 499, Critical},
		{OK, 0, Critical},
		{Critical, 549, Critical},
		{Critical, 550, Low},
		{Critical, 1099, Low},
		{Critical, 1100, OK},
	} {
		require.Equal(t, c.want, d.nextLevel(c.was, c.free), "%+v", c)
	}
	require.Equal(t, OK, (&Monitor{}).nextLevel(OK, 0), "monitoring is disabled")
}

func TestErrorNamesTheSpaceThatEndsTheShortage(t *testing.T) {
	d := &Monitor{minFree: 1000}
	d.current.Store(int32(Low))
	d.free.Store(1050)
	require.EqualError(t, d.Err(), "disk is full: 1050 bytes free, want 1100")
}
