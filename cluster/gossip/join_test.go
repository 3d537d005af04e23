// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRemovedNodesAreForgotten(t *testing.T) {
	var members []string
	g := Gossip{
		config: Config{Members: func() []string { return members }},
		known:  map[string]Member{"down": {}, "joining": {}, "removed": {}},
		alive:  map[string]bool{"joining": true},
	}
	g.forgetRemoved()
	require.Len(t, g.known, 3, "the members are not known yet")
	members = []string{"down"}
	g.forgetRemoved()
	require.Equal(t, map[string]Member{"down": {}, "joining": {}}, g.known)
}
