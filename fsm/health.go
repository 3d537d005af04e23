// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Failed returns a channel that is closed when the FSM stops because of a broken invariant, such as
// an unreadable entry or a storage error, or because the disk fails writes. A stopped FSM applies
// no further entries, since its state would silently diverge from that of the other nodes. Err
// returns the cause.
func (f *FSM) Failed() <-chan struct{} { return f.local.health.failed.Done() }

// Err returns the error that stopped the FSM, or nil.
func (f *FSM) Err() error { return context.Cause(f.local.health.failed) }

// StopOnWriteError stops the FSM if err is a failed disk write or sync (see
// durable.MarkWriteFailure), for example while writing a snapshot. Err then wraps durable.ErrWrite.
// Other errors are ignored.
func (f *FSM) StopOnWriteError(err error) { f.local.health.stopOnWriteError(err) }

// Corrupted returns a channel that is closed when a corrupt block is found on disk. Reads of that
// block fail, but the FSM keeps running, unless it was Apply that found the corruption. Corruption
// returns the details.
func (f *FSM) Corrupted() <-chan struct{} { return f.local.health.corrupt.Done() }

// Corruption returns an error that describes the first corruption that was found, or nil.
func (f *FSM) Corruption() error { return context.Cause(f.local.health.corrupt) }

// ErrDiverged means that this node has applied entries that are not in the cluster's log.
var ErrDiverged = errors.New("this node's state has diverged from the cluster's log")

// Diverged reports to the FSM that its state has diverged from the cluster's log. It marks the
// state as corrupt, so that it is rebuilt, and stops the FSM.
func (f *FSM) Diverged() {
	// Mark the corruption first, so that a caller who sees the failure knows that it is repairable.
	f.local.health.markCorrupt(ErrDiverged)
	f.local.health.stop(ErrDiverged)
}

// fail stops the FSM because the entry at index cannot be applied.
func (f *FSM) fail(index uint64, err error) Result {
	err = fmt.Errorf("applying log entry %d: %w", index, durable.MarkWriteFailure(err))
	// Local corruption can be repaired from the other nodes. A checksum error proves corruption.
	// Any other error may be caused by it too, which the scrub finds out.
	if errors.Is(err, durable.ErrCorrupt) {
		f.local.health.markCorrupt(err)
	}
	interrupted := f.local.background.ctx.Err() != nil
	if interrupted {
		f.logger.Info("Abandoned a log entry because of the shutdown; the next start applies it again", "err", err)
		f.local.health.markFailed(err)
	} else {
		f.local.health.stop(err)
		f.replicated.store.Scrub()
	}
	return Result{Index: index, Err: f.Err().Error()}
}

// health records whether the FSM has stopped or found corruption. It is safe for concurrent use.
type health struct {
	logger *slog.Logger

	// Each context is canceled at most once, with the first error as its cause.
	failed, corrupt         context.Context
	markFailed, markCorrupt context.CancelCauseFunc
	stopOnce                sync.Once
}

func newHealth(logger *slog.Logger) *health {
	h := &health{logger: logger}
	h.failed, h.markFailed = context.WithCancelCause(context.Background())
	h.corrupt, h.markCorrupt = context.WithCancelCause(context.Background())
	return h
}

func (h *health) stop(err error) {
	h.stopOnce.Do(func() {
		h.logger.Error("The state machine stopped; this node cannot serve requests until it is restarted", "err", err)
		h.markFailed(err)
	})
}

func (h *health) stopOnWriteError(err error) {
	if err = durable.MarkWriteFailure(err); errors.Is(err, durable.ErrWrite) {
		h.stop(err)
	}
}

// Stop stops the FSM because the caller cannot supply the next entry. See Failed.
func (f *FSM) Stop(err error) { f.local.health.stop(err) }
