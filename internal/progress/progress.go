// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package progress limits how long an operation may stall, instead of how long it may take. Work
// that grows with the data must not have a fixed deadline, because it would fail at some size, and
// then fail again at every retry.
//
// The caller of an operation uses Watch in place of context.WithTimeout. The code that does the
// work calls Tick after each small piece, such as a series or a buffer, or wraps its stream in
// Reader or Writer. The code that knows the total calls Begin, so that a user sees how far the
// operation is. All of these do nothing in a context that nobody watches or tracks.
//
// Only finished work may tick. A retry or a poll that ticks would hide a stall.
//
// The package also carries progress across an HTTP call (http*.go), and repeats failed operations
// (retry*.go).
package progress

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
)

// Tracker records the progress of an operation, and passes it on to the tracker of the enclosing
// operation. A nil Tracker records nothing. Safe for concurrent use.
type Tracker struct {
	parent *Tracker
	ticks  atomic.Uint64

	mu    sync.Mutex
	steps []*Step // The steps that have not ended, oldest first.
}

type trackerKey struct{}

// Track returns a context whose progress the Tracker records. It does not expire.
func Track(ctx context.Context) (context.Context, *Tracker) {
	t := &Tracker{parent: From(ctx)}
	return With(ctx, t), t
}

// With returns a context that reports its progress to t, for work that does not inherit the context
// of its operation.
func With(ctx context.Context, t *Tracker) context.Context {
	return context.WithValue(ctx, trackerKey{}, t)
}

// From returns the tracker of ctx, or nil. It saves the lookups of Tick in a tight loop.
func From(ctx context.Context) *Tracker {
	t, _ := ctx.Value(trackerKey{}).(*Tracker)
	return t
}

// Tick records that the operation of ctx has finished a piece of work.
func Tick(ctx context.Context) { From(ctx).Tick() }

// Tick records that the operation has finished a piece of work.
func (t *Tracker) Tick() {
	for ; t != nil; t = t.parent {
		t.ticks.Add(1)
	}
}

// Advance ticks, and returns the error of ctx. It replaces ctx.Err in a loop over the pieces of an
// operation.
func Advance(ctx context.Context) error {
	Tick(ctx)
	return ctx.Err()
}

// Status describes the outermost step that has a name and has not ended.
func (t *Tracker) Status() Status { return t.status(nil) }

// status implements Status. followers have led to t, and are skipped if operations follow each other.
func (t *Tracker) status(followers []*Tracker) Status {
	if t == nil || slices.Contains(followers, t) {
		return Status{}
	}
	t.mu.Lock()
	steps := slices.Clone(t.steps)
	t.mu.Unlock()
	var shown Status
	var followed uint64
	for _, step := range steps {
		status := step.current(append(followers, t))
		followed += status.Ticks
		if shown.Step == "" {
			shown = status
		}
	}
	shown.Ticks = t.ticks.Load() + followed
	return shown
}

// Reader returns a reader that ticks whenever r has returned data.
func Reader(ctx context.Context, r io.Reader) io.Reader { return reader{r, From(ctx)} }

type reader struct {
	io.Reader
	tracker *Tracker
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		r.tracker.Tick()
	}
	return n, err
}
