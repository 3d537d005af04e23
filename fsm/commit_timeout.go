// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// maxProposalWait limits the wait for an entry even while others keep crossing a slow link.
const maxProposalWait = 10 * time.Minute

// RemoteProposer is a Proposer whose entries cross a network.
type RemoteProposer interface {
	Proposer
	// LastSlowTransfer returns when an entry last advanced on a link that needs seconds to carry it.
	LastSlowTransfer() time.Time
}

// WithProposalTimeout returns the context for one call of p.ProposeWith. Each entry of a batch needs
// its own, because a batch may have hundreds.
//
// The context expires after timeout without progress. A slow transfer counts as progress, because a
// retry would only send the same bytes again. Urgent entries do not wait for one, because the next
// evaluation of a rule would wait too.
func WithProposalTimeout(ctx context.Context, p Proposer, mode entry.Mode, timeout time.Duration) (context.Context, context.CancelFunc) {
	remote, ok := p.(RemoteProposer)
	if !ok || mode.Urgent {
		return context.WithTimeout(ctx, timeout)
	}
	return WithStallTimeout(ctx, timeout, remote.LastSlowTransfer)
}

// WithStallTimeout returns a context that expires once both its creation and the result of
// lastProgress are timeout ago.
func WithStallTimeout(ctx context.Context, timeout time.Duration, lastProgress func() time.Time) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, max(timeout, maxProposalWait))
	ctx, expire := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() {
		for ctx.Err() == nil {
			idle := time.Since(lastProgress())
			if idle >= timeout {
				expire(context.DeadlineExceeded)
				return
			}
			timeutil.Sleep(ctx, timeout-idle)
		}
	})
	return expiringContext{ctx}, func() {
		timer.Stop()
		cancel()
	}
}

// expiringContext reports a cancellation with the cause context.DeadlineExceeded as a timeout.
type expiringContext struct{ context.Context }

func (c expiringContext) Err() error {
	err := c.Context.Err()
	if err != nil && errors.Is(context.Cause(c.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}
