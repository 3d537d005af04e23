// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNameCacheIsBounded(t *testing.T) {
	var c NameCache
	for i := range 5000 {
		selector, names := fmt.Sprint(i%2000), MatchedNames{Sorted: make([]string, i%20), Through: 1}
		c.Put(selector, names)
		require.Equal(t, names, c.Get(selector))
	}
	c.Put(strings.Repeat("x", maxNameCacheBytes), MatchedNames{})
	bytes := 0
	for selector, names := range c.bySelector {
		bytes += names.bytes(selector)
	}
	require.Equal(t, bytes, c.bytes)
	require.LessOrEqual(t, bytes, maxNameCacheBytes)
	require.Greater(t, bytes, maxNameCacheBytes/2)
}
