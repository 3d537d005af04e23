// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

// This file reuses goroutines. Growing the stack of a new one costs a quarter as much as a
// small rule query, and a tenth as much as a small scrape.

import (
	"slices"
	"sync"
	"time"
)

const (
	// maxIdle limits the goroutines that wait for work.
	maxIdle = 256
	// sweepInterval is how long a goroutine must have had no work to be ended. By then the garbage
	// collector has shrunk its stack, so there is little to gain from keeping it.
	sweepInterval = 2 * time.Minute
)

// WorkerPool runs functions without a limit on their number. It keeps only as many goroutines as it
// has recently needed, so a burst leaves none behind. The zero value is ready to use. Safe for
// concurrent use.
type WorkerPool struct {
	running sync.WaitGroup

	mu      sync.Mutex  // Protects the fields below.
	idle    []chan job  // The goroutine with the largest stack is probably the last.
	unused  int         // This many of the first idle goroutines have had no work since the last sweep.
	sweeper *time.Timer // Nil while no sweep is due.
	closed  bool
}

type job struct {
	run  func()
	done chan<- struct{}
}

// Go calls run on another goroutine, and closes done once that goroutine is free again.
func (p *WorkerPool) Go(run func(), done chan<- struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		jobs := make(chan job, 1)
		p.idle = append(p.idle, jobs)
		p.running.Go(func() { p.work(jobs) })
	}
	last := len(p.idle) - 1
	p.idle[last] <- job{run, done}
	p.idle = p.idle[:last]
	p.unused = min(p.unused, last)
}

func (p *WorkerPool) work(jobs chan job) {
	for j := range jobs {
		j.run()
		p.mu.Lock()
		if p.closed || len(p.idle) == maxIdle {
			close(jobs)
		} else {
			p.idle = append(p.idle, jobs)
			p.scheduleSweep()
		}
		p.mu.Unlock()
		close(j.done)
	}
}

// scheduleSweep makes sure that a sweep is due if a goroutine is idle. p.mu must be held.
func (p *WorkerPool) scheduleSweep() {
	if p.sweeper == nil && len(p.idle) > 0 {
		p.unused = len(p.idle)
		p.sweeper = time.AfterFunc(sweepInterval, p.sweep)
	}
}

func (p *WorkerPool) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end(p.unused)
	p.sweeper = nil
	p.scheduleSweep()
}

// end ends the n goroutines that have been idle for the longest time. p.mu must be held.
func (p *WorkerPool) end(n int) {
	for _, jobs := range p.idle[:n] {
		close(jobs)
	}
	p.idle, p.unused = slices.Delete(p.idle, 0, n), 0
}

// Close waits for all functions, and ends the goroutines.
func (p *WorkerPool) Close() {
	p.mu.Lock()
	p.end(len(p.idle))
	p.closed = true
	if p.sweeper != nil {
		p.sweeper.Stop()
	}
	p.mu.Unlock()
	p.running.Wait()
}
