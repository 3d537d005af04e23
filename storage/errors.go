// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// reportWriteError calls Options.OnWriteError if err is a disk write failure. It returns err,
// marked as a durable.ErrWrite in that case.
func (s *storeState) reportWriteError(err error) error {
	err = durable.MarkWriteFailure(err)
	if errors.Is(err, durable.ErrWrite) {
		s.opts.OnWriteError(err)
	}
	return err
}

// unchanged is the querier.Querier.Note of the store, whose blocks report their own errors.
func unchanged(err error) error { return err }

// markUnreadable wraps the error of a block's reader in durable.ErrCorrupt. It is for the lookups of
// the apply goroutine, which cannot continue whatever the scrub finds, and needs a restart.
func markUnreadable(err error) error {
	if _, ok := errors.AsType[*blockfile.ReadError](err); ok {
		return fmt.Errorf("%w: %w", durable.ErrCorrupt, err)
	}
	return err
}

// reportCorruption calls Options.OnDamage if a check of a block's files has found corruption, so that
// the node can repair itself. It returns err.
func (s *storeState) reportCorruption(err error) error {
	if errors.Is(err, durable.ErrCorrupt) {
		s.metrics.corrupt.Set(1)
		s.opts.Logger.Error("Found a corrupt block on disk", "err", err)
		s.opts.OnDamage(err)
	}
	return err
}
