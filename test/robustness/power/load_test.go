// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

// load sends writes, deletes and imports to all nodes.
type load struct {
	ctx     context.Context
	cancel  context.CancelFunc
	done    sync.WaitGroup
	clients []*client.Client
	writers *ledger.Writers

	// written and deleted signal each acknowledgment to a receiver that is waiting.
	written, deleted chan struct{}
}

// startWrites starts a load without deletes and imports.
func (r *rack) startWrites() *load {
	l := &load{clients: r.clients, written: make(chan struct{}), deleted: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(r.t.Context())
	l.writers = r.ledger.StartWriters(ledger.Load{
		Targets: r.clients, Writers: 2, Series: 5, Samples: 1, Interval: 50 * time.Millisecond,
		Extras: true, Seed: r.rng.Uint64(), Acked: func() { notify(l.written) },
	})
	r.t.Cleanup(l.stop)
	return l
}

func (r *rack) startLoad() *load {
	l := r.startWrites()
	l.repeat(300*time.Millisecond, func(ctx context.Context, c *client.Client) {
		if r.model.writeAndDelete(ctx, c) {
			notify(l.deleted)
		}
	})
	l.repeat(3*time.Second, r.model.importBlock)
	return l
}

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// repeat calls f for each node in turn, with a pause between calls, until the load stops.
func (l *load) repeat(pause time.Duration, f func(context.Context, *client.Client)) {
	l.done.Go(func() {
		for i := 0; l.ctx.Err() == nil; i++ {
			began := time.Now()
			f(l.ctx, l.clients[i%len(l.clients)])
			// Back off on a busy machine, where more data would make each round slower than the last.
			backoff := min(5*time.Since(began), 3*pause)
			select {
			case <-l.ctx.Done():
			case <-time.After(pause + backoff):
			}
		}
	})
}

// stop cancels all requests and waits for them. It may be called more than once.
func (l *load) stop() {
	l.cancel()
	l.writers.Stop()
	l.done.Wait()
}
