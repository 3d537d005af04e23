// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGap(t *testing.T) {
	var g Gap
	require.Zero(t, g.Take(), "nothing has been marked yet")
	g.Mark()
	g.last = g.last.Add(-time.Second)
	g.Mark()
	g.last = g.last.Add(-time.Millisecond)
	require.GreaterOrEqual(t, g.Take(), time.Second)
	require.Less(t, g.Take(), time.Second)
	g.Halt()
	g.last = g.last.Add(-time.Minute)
	g.Resume()
	require.Less(t, g.Take(), time.Second)
	g.last = g.last.Add(-time.Minute)
	require.GreaterOrEqual(t, g.Take(), time.Minute, "a gap that is still open counts")
}
