// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeCPU counts the goroutines that pretend to compute.
type fakeCPU struct {
	mu              sync.Mutex
	computing, peak int
}

// gate returns a gate for one CPU, for which the given number of other goroutines compete.
func (c *fakeCPU) gate(others int) *gate {
	return &gate{cpus: 1, head: make(fifoLock, 1), busy: func() int {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.computing + others
	}}
}

func (c *fakeCPU) add(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.computing += n
	c.peak = max(c.peak, c.computing)
}

func (c *fakeCPU) compute(d time.Duration) {
	c.add(1)
	time.Sleep(d)
	c.add(-1)
}

func TestWorkersComputeOneAtATime(t *testing.T) {
	const workers, work = 100, 500 * time.Millisecond
	for others, wantShare := range map[int]float64{0: 1, 1: 0.5, 50: 0.5} {
		synctest.Test(t, func(t *testing.T) {
			var cpu fakeCPU
			var all sync.WaitGroup
			g, start := cpu.gate(others), time.Now()
			for range workers {
				all.Go(func() {
					w := g.newWorker()
					w.resume(t.Context())
					cpu.compute(work)
					w.pause()
				})
			}
			all.Wait()
			require.Equal(t, 1, cpu.peak)
			require.InEpsilon(t, wantShare, workers*work.Seconds()/time.Since(start).Seconds(), 0.15, "beside %d goroutines", others)
		})
	}
}

func TestHungWorkersPassTheirTurnOn(t *testing.T) {
	for others := range 3 {
		synctest.Test(t, func(t *testing.T) {
			g, start := new(fakeCPU).gate(others), time.Now()
			for range 100 {
				g.newWorker().resume(t.Context())
			}
			require.Less(t, time.Since(start), time.Second/2)
		})
	}
}

func TestSlowWorkerDelaysTheOthersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cpu fakeCPU
		g, start := cpu.gate(0), time.Now()
		g.newWorker().resume(t.Context())
		cpu.add(1)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.newWorker().resume(ctx)
		require.Equal(t, time.Second, time.Since(start), "a stopped mechanism must leave the queue")
		for range 100 {
			w := g.newWorker()
			w.resume(t.Context())
			w.pause()
		}
		require.Less(t, time.Since(start), 2*maxTurn)
	})
}

func TestBusyGoroutinesAreCounted(t *testing.T) {
	var stop atomic.Bool
	defer stop.Store(true)
	for range 8 {
		go func() {
			for !stop.Load() {
				runtime.Gosched()
			}
		}()
	}
	require.Eventually(t, func() bool { return busyGoroutines() >= 8 }, time.Minute, time.Millisecond)
	stop.Store(true)
	for deadline := time.Now().Add(time.Minute); busyGoroutines() > 0; time.Sleep(time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "an idle process counts as busy")
	}
}
