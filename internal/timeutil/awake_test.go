// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package timeutil

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAwakeClockSkipsPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c AwakeClock
		start := c.Now()
		for range 8 {
			time.Sleep(250 * time.Millisecond)
			c.Now()
		}
		require.Equal(t, 2*time.Second, c.Now().Sub(start))
		time.Sleep(time.Minute)
		require.Equal(t, 2*time.Second+maxGap, c.Now().Sub(start))
	})
}
