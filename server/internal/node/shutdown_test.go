// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A step that hangs does not use up the time of later steps, and its error is returned.
func TestShutdownStepsHaveSeparateTimeouts(t *testing.T) {
	var s Shutdown
	var order []string
	s.DeferTimeout(time.Minute, func(ctx context.Context) error {
		order = append(order, "first")
		return ctx.Err()
	})
	s.DeferTimeout(time.Millisecond, func(ctx context.Context) error {
		order = append(order, "second")
		<-ctx.Done()
		return errors.New("hung")
	})
	require.EqualError(t, s.Run(t.Context()), "hung")
	require.Equal(t, []string{"second", "first"}, order)
}
