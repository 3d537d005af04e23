// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package panics

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func explode() { panic("bad chunk") }

func TestPanicReachesTheWaitingGoroutine(t *testing.T) {
	var finished atomic.Bool
	run := func() (err error) {
		defer AsError(&err)
		var g Group
		g.Go(explode)
		g.Go(func() { finished.Store(true) })
		g.Wait()
		return nil
	}
	var recovered *Error
	require.ErrorAs(t, run(), &recovered)
	require.True(t, finished.Load())
	require.EqualError(t, recovered, "unexpected error: bad chunk")
	require.Contains(t, recovered.LogValue().String(), "panics.explode")
}
