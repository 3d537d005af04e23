// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIdleConnectionsAreClosedOncePerOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var isReady atomic.Bool
		var calls atomic.Int32
		ready := func() error {
			if isReady.Load() {
				return nil
			}
			return errors.New("not ready")
		}
		go closeIdleWhenUnready(ctx, ready, func() { calls.Add(1) })
		for step, want := range []int32{0, 0, 1, 1, 2} {
			isReady.Store(step%2 == 1)
			time.Sleep(5500 * time.Millisecond)
			require.Equal(t, want, calls.Load(), "step %d", step)
		}
	})
}
