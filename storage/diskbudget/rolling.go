// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

import (
	"context"
	"sync"
	"time"
)

const (
	// rollingBytes exceeds what a block writer produces within rollingInterval.
	rollingBytes    = 16 << 20
	rollingInterval = 50 * time.Millisecond
)

// ReserveWhile runs write, whose output is temporary and of unknown size. It keeps a small
// reservation ahead of the output. If that no longer fits, it cancels the context of write and returns
// the error of the reservation. A low disk may use half of --storage.min-free, so that the node can
// still be backed up.
func (b *Budget) ReserveWhile(ctx context.Context, kind Kind, write func(context.Context) error) error {
	return b.ReserveWhileAtMost(ctx, kind, Unlimited, write)
}

// ReserveWhileAtMost is like ReserveWhile for an output of at most maxBytes, so that a small one fits
// into little space.
func (b *Budget) ReserveWhileAtMost(ctx context.Context, kind Kind, maxBytes int64, write func(context.Context) error) error {
	bytes := min(rollingBytes, b.MaxBlockBytes(), maxBytes)
	r, full := b.reserve(kind, bytes, space.availableInReserve)
	if full != nil {
		return full
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		for full == nil {
			select {
			case <-ctx.Done():
				r.Release()
				return
			case <-time.After(rollingInterval):
				r.Release()
				r, full = b.reserve(kind, bytes, space.availableInReserve)
			}
		}
	})
	err := write(ctx)
	cancel()
	wg.Wait()
	if err != nil && full != nil {
		return full
	}
	return err
}
