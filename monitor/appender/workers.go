// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

// This file reuses goroutines. Growing the stack of a new one costs a quarter as much as a
// small rule query, and a tenth as much as a small scrape.

import "sync"

// maxIdle limits the goroutines that wait for work. The garbage collector shrinks their stacks.
const maxIdle = 256

// WorkerPool runs functions without a limit on their number. The zero value is ready to use. Safe
// for concurrent use.
type WorkerPool struct {
	running sync.WaitGroup

	mu     sync.Mutex // Protects the fields below.
	idle   []chan job // The goroutine with the largest stack is probably the last.
	closed bool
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
}

func (p *WorkerPool) work(jobs chan job) {
	for j := range jobs {
		j.run()
		p.mu.Lock()
		if p.closed || len(p.idle) == maxIdle {
			close(jobs)
		} else {
			p.idle = append(p.idle, jobs)
		}
		p.mu.Unlock()
		close(j.done)
	}
}

// Close waits for all functions, and ends the goroutines.
func (p *WorkerPool) Close() {
	p.mu.Lock()
	for _, jobs := range p.idle {
		close(jobs)
	}
	p.idle, p.closed = nil, true
	p.mu.Unlock()
	p.running.Wait()
}
