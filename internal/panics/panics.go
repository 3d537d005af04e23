// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package panics keeps a panic in one goroutine of a read from crashing the process. All nodes run
// the same code on the same data, and clients retry, so such a crash would cost the quorum.
//
// Only HTTP and gRPC handlers and the queries of rules have a recovery at their top. Every
// goroutine that they start must pass its panic on with a Group or a Relay, or use AsError.
package panics

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Error is a recovered panic.
type Error struct {
	cause any
	stack []byte // Of the goroutine that panicked first.
}

// newError must be called by the deferred function that has recovered cause.
func newError(cause any) *Error {
	if relayed, ok := cause.(*Error); ok {
		return relayed
	}
	return &Error{cause: cause, stack: debug.Stack()}
}

// Error omits the stack, because clients see the text.
func (e *Error) Error() string { return fmt.Sprintf("unexpected error: %v", e.cause) }

// LogValue implements slog.LogValuer. It includes the stack.
func (e *Error) LogValue() slog.Value {
	return slog.StringValue(e.Error() + "\n" + string(e.stack))
}

// AsError stops a panic, and stores it in err as an *Error. It must be deferred directly.
func AsError(err *error) {
	cause := recover()
	if cause != nil {
		*err = newError(cause)
	}
}

// Relay passes the first panic of some goroutines to the goroutine that waits for them. The zero
// value is ready for use.
type Relay struct{ first atomic.Pointer[Error] }

// Catch stops a panic, and keeps it for Raise. It must be deferred directly.
func (r *Relay) Catch() {
	cause := recover()
	if cause != nil {
		r.first.CompareAndSwap(nil, newError(cause))
	}
}

// Raise panics with an *Error if Catch has stopped a panic.
func (r *Relay) Raise() {
	if err := r.first.Load(); err != nil {
		panic(err)
	}
}

// Group is a sync.WaitGroup with a Relay. The zero value is ready for use.
type Group struct {
	running sync.WaitGroup
	relay   Relay
}

// Go calls work on a new goroutine.
func (g *Group) Go(work func()) {
	g.running.Go(func() {
		defer g.relay.Catch()
		work()
	})
}

// Wait waits for all goroutines, and then panics if one of them has.
func (g *Group) Wait() {
	g.running.Wait()
	g.relay.Raise()
}
