// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p WorkerPool
		sleep := func() <-chan struct{} {
			done := make(chan struct{})
			p.Go(func() { time.Sleep(time.Second) }, done)
			return done
		}
		<-sleep()
		<-sleep()
		require.Len(t, p.idle, 1)

		for range 2 * maxIdle {
			sleep()
		}
		time.Sleep(time.Second)
		synctest.Wait()
		require.Len(t, p.idle, maxIdle, "no function may wait for another")

		start := time.Now()
		sleep()
		p.Close()
		require.Equal(t, time.Second, time.Since(start))
	})
}
