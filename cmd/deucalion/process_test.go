// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
)

func TestMemoryLimitWithoutUnit(t *testing.T) {
	require.ErrorContains(t, checkMemoryLimit(200), "GOMEMLIMIT needs a unit")
	require.Error(t, checkMemoryLimit(0))
	require.NoError(t, checkMemoryLimit(200<<20))
	require.NoError(t, checkMemoryLimit(memory.Unlimited))
}
