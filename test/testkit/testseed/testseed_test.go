// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testseed

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestList(t *testing.T) {
	t.Setenv(ExploreEnv, "")
	require.Equal(t, []uint64{1, 2, 3}, List(t, 3))

	regressions["TestList"] = []uint64{77, 2}
	t.Cleanup(func() { delete(regressions, "TestList") })
	require.Equal(t, []uint64{77, 2, 1, 3}, List(t, 4))
	t.Run("a short run of a subtest has all regressions", func(t *testing.T) {
		require.Equal(t, []uint64{77, 2}, List(t, 1))
	})

	t.Setenv(ExploreEnv, "1")
	require.Len(t, List(t, 3), 3)
	require.NotEqual(t, List(t, 3), List(t, 3))

	t.Setenv(Env, "9")
	require.Equal(t, []uint64{9}, List(t, 3))
}
