// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// A Pacer works for at least workSlice, and then sleeps restFactor times as long as it worked.
	// This uses a fifth of one CPU core.
	workSlice  = 20 * time.Millisecond
	restFactor = 4
	// maxRest keeps the rest after a wait for a slow disk from looking like a stall.
	maxRest = 10 * time.Second
)

// Pacer throttles hashing to limit its CPU use.
type Pacer struct {
	// ExpectedSamples lets DigestSamples report how far it is. It is 0 if their number is unknown.
	ExpectedSamples int64

	hurry bool
	since time.Time
	n     int
}

// NewPacer returns a Pacer. If hurry is true, it never sleeps.
func NewPacer(hurry bool) *Pacer { return &Pacer{hurry: hurry, since: time.Now()} }

// Step must be called for each unit of work. Every 1024 calls, it sleeps if necessary and returns
// the error of ctx.
func (p *Pacer) Step(ctx context.Context) error {
	if p.n++; p.n&1023 != 0 {
		return nil
	}
	progress.Tick(ctx)
	worked := time.Since(p.since)
	if p.hurry || worked < workSlice {
		return ctx.Err()
	}
	select {
	case <-time.After(min(restFactor*worked, maxRest)):
	case <-ctx.Done():
	}
	p.since = time.Now()
	return ctx.Err()
}
