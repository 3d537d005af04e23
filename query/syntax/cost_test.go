// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// A panel may repeat the longest allowed variable in several selectors.
func TestCostOfRepeatedVariable(t *testing.T) {
	const host = `ip-1\\.internal|`
	list := "(" + strings.Repeat(host, syntax.MaxRegexpLength()/len(host)) + ")"
	var cost syntax.ParseCost
	for range 8 {
		cost.AddBytes(len(list))
		cost.AddToken(list)
	}
	require.NoError(t, cost.Check())
	cost.AddBytes(int(memory.MaxRegexpBytes()))
	require.ErrorContains(t, cost.Check(), "raise the memory limit")
}
