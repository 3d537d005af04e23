// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPacer(t *testing.T) {
	p := NewPacer(false)
	p.since = time.Now().Add(-time.Hour)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	var err error
	for range 1024 {
		err = p.Step(ctx)
	}
	require.ErrorIs(t, err, context.DeadlineExceeded, "the pacer must sleep until the context is done")

	p = NewPacer(false)
	start, steps := time.Now(), 0
	for time.Since(start) < 300*time.Millisecond {
		for worked := time.Now(); time.Since(worked) < 5*time.Millisecond; {
		}
		for range 1024 {
			require.NoError(t, p.Step(t.Context()))
		}
		steps++
	}
	require.LessOrEqual(t, steps, 24, "each step takes 5ms, so 60 would fit without throttling")
}
