// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/prometheus/promql"
)

// Error describes why a read was rejected or aborted.
type Error struct {
	reason string // value of the metric's "reason" label
	text   string
}

// Reasons for rejecting or aborting a read.
const (
	reasonTooLarge    = "too_large" // The read would not fit even if it ran alone.
	reasonBusy        = "busy"      // The read waited too long for memory that other work holds.
	reasonMemory      = "memory"    // The process is about to run out of memory.
	reasonQuarantined = "suspect"   // The same read may have crashed other nodes.
	reasonUnavailable = "away"      // Data that the read needs is temporarily unavailable.
	reasonLost        = "lost"      // Data that the read needs is corrupt or missing.
	reasonCanceled    = "canceled"  // An administrator has canceled the read.
)

// ErrCanceled is the error of a read after Cancel.
var ErrCanceled = &Error{reasonCanceled, "query was canceled by an administrator"}

// ErrTooLarge matches an Error whose read needs more memory than the node has. Only a smaller read
// can succeed, such as one with a shorter time range.
var ErrTooLarge = errors.New("query needs too much memory")

// Cancel aborts the read with ErrCanceled. Any goroutine may call it.
func (r *Read) Cancel() {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.abort(ErrCanceled)
}

// Error implements the error interface.
func (e *Error) Error() string { return e.text }

// Is reports whether target is ErrTooLarge and applies to e.
func (e *Error) Is(target error) bool {
	return target == ErrTooLarge && (e.reason == reasonTooLarge || e.reason == reasonMemory)
}

// Unavailable reports whether the read failed because this node could not reach its data.
func (e *Error) Unavailable() bool { return e.reason == reasonUnavailable }

// Status returns the HTTP status code for the error. It is 5xx only if a retry may succeed, because
// load balancers retry 5xx responses on another node.
func (e *Error) Status() int {
	if e.reason == reasonBusy || e.reason == reasonUnavailable {
		return http.StatusServiceUnavailable
	}
	return http.StatusUnprocessableEntity
}

// Unwrap returns an error that Prometheus's API maps to the status code that Status returns.
func (e *Error) Unwrap() error {
	switch e.reason {
	case reasonBusy:
		return promql.ErrQueryTimeout("waiting for memory")
	case reasonUnavailable:
		return promql.ErrQueryTimeout("waiting for long-term storage")
	}
	return nil
}

// Refusal returns the reason why the read was rejected or aborted, or nil if it was not.
func (r *Read) Refusal() *Error {
	reason, _ := r.Err().(*Error)
	return reason
}

// AbortIncomplete aborts the read in ctx, whose result would be incomplete because of err.
// temporary indicates that a retry may succeed. It returns err as an *Error.
func AbortIncomplete(ctx context.Context, err error, temporary bool) error {
	reason := &Error{reasonLost, err.Error()}
	if temporary {
		reason.reason = reasonUnavailable
	}
	if r := FromContext(ctx); r != nil {
		r.budget.mu.Lock()
		defer r.budget.mu.Unlock()
		if r.err == nil {
			r.abort(reason)
		}
	}
	return reason
}

const advice = "select fewer series, use a shorter time range or a larger step, or give the nodes more memory"

func tooLargeError(need, have int64) *Error {
	return &Error{reasonTooLarge, fmt.Sprintf("query needs at least %s of memory, but this node has only %s for queries: %s",
		humanize.IBytes(uint64(need)), humanize.IBytes(uint64(have)), advice)}
}

func (b *Budget) busyError(waited time.Duration) *Error {
	return &Error{reasonBusy, fmt.Sprintf("waited %s for memory that other queries or ingestion are using: retry later, or give the nodes more memory",
		waited.Round(time.Millisecond))}
}

// overloadError is like outOfMemoryError, for a read that may fit once other work has finished.
func overloadError() *Error {
	return &Error{reasonBusy, "this node is about to run out of memory and aborted its largest query: retry later, or give the nodes more memory"}
}

func outOfMemoryError() *Error {
	return &Error{reasonMemory, "this node is about to run out of memory and aborted its largest query: " + advice}
}

// waitError returns the error for a read whose context was done while it was waiting.
func (r *Read) waitError(ctx context.Context) error {
	err := context.Cause(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return r.budget.busyError(time.Since(r.began))
	}
	return err
}
