// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/prometheus/promql"
)

// Error is why a read was refused or ended.
type Error struct {
	reason string // of the metric
	text   string
}

// Reasons why reads are ended.
const (
	tooLarge = "too_large" // it does not fit alone
	busy     = "busy"      // others hold the memory that it waits for
	lowHeap  = "memory"    // the last resort
	suspect  = "suspect"   // nodes may have died of it
	away     = "away"      // something that it needs cannot be had now
	lost     = "lost"      // or is damaged
)

func (e *Error) Error() string { return e.text }

// Status is the HTTP status to answer with. A load balancer takes what is 5xx to another node.
func (e *Error) Status() int {
	if e.reason == busy || e.reason == away {
		return http.StatusServiceUnavailable
	}
	return http.StatusUnprocessableEntity
}

// Unwrap makes Prometheus's API answer with Status.
func (e *Error) Unwrap() error {
	switch e.reason {
	case busy:
		return promql.ErrQueryTimeout("waiting for memory")
	case away:
		return promql.ErrQueryTimeout("waiting for history")
	}
	return nil
}

// Refusal is why the read was ended, nil if it was not.
func (r *Read) Refusal() *Error {
	why, _ := r.Err().(*Error)
	return why
}

// Missing ends the read that ctx belongs to, because it would have only a part of its answer. passes tells whether it may be whole later.
func Missing(ctx context.Context, err error, passes bool) error {
	why := &Error{lost, err.Error()}
	if passes {
		why.reason = away
	}
	if r := from(ctx); r != nil {
		r.budget.mu.Lock()
		defer r.budget.mu.Unlock()
		if r.err == nil {
			r.end(why)
		}
	}
	return why
}

const advice = "ask for fewer series, a shorter time range or a longer step, or give the nodes more memory"

func tooMuch(need, have int64) *Error {
	return &Error{tooLarge, fmt.Sprintf("this takes at least %s of memory, and this node has %s for reads: %s", size(need), size(have), advice)}
}

func (b *Budget) busy(waited time.Duration) *Error {
	return &Error{busy, fmt.Sprintf("waited %s for memory that other reads hold: ask again later, or give the nodes more memory", waited.Round(time.Millisecond))}
}

func (b *Budget) lowHeap() *Error {
	return &Error{lowHeap, "this node is about to run out of memory, and this was its largest read: " + advice}
}

func size(bytes int64) string { return units.Base2Bytes(bytes).Round(1).String() }

// gaveUp is the error of a read whose context ended while it waited.
func (r *Read) gaveUp(ctx context.Context) error {
	err := context.Cause(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return r.budget.busy(time.Since(r.began))
	}
	return err
}
