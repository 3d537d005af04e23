// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/kv"
)

var _ kv.Writer = (*Appendable)(nil)

// Put writes changes to the replicated key-value store, with term as the fencing term. It uses the
// same proposer and timeout as a commit of samples.
func (a *Appendable) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: a.opts.Proposer, Timeout: a.opts.Timeout}.Put(ctx, term, changes)
}
