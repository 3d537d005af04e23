// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"slices"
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

func TestPoolEndsTheGoroutinesOfABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p WorkerPool
		runTogether := func(n int) {
			for range n {
				p.Go(func() { time.Sleep(time.Second) }, make(chan struct{}))
			}
			time.Sleep(15 * time.Second)
			synctest.Wait()
		}
		idle := func() []chan job {
			p.mu.Lock()
			defer p.mu.Unlock()
			return slices.Clone(p.idle)
		}
		runTogether(100)
		steady := idle()[100-3:]
		for start := time.Now(); time.Since(start) < 5*time.Minute; {
			runTogether(3)
		}
		require.ElementsMatch(t, steady, idle(), "only the goroutines of the steady load may remain")

		p.running.Wait() // Without work, they all end, although the pool is still open.
		runTogether(1)
		require.Len(t, idle(), 1)
		p.Close()
	})
}
