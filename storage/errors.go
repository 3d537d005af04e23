// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"strings"

	"github.com/deucaliondb/deucalion/internal/util/durable"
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

// reportReadError starts a scrub if err is a checksum mismatch, and returns err. The client
// receives the error, and the scrub locates the corruption. TSDB has no error type for this, so the
// message is matched.
func (s *storeState) reportReadError(err error) error {
	if err != nil && strings.Contains(err.Error(), "checksum") {
		s.Scrub()
	}
	return err
}

// reportCorruption calls Options.OnDamage if err indicates corruption, so that the node can repair
// itself. It returns err.
func (s *storeState) reportCorruption(err error) error {
	if errors.Is(err, durable.ErrCorrupt) {
		s.metrics.corrupt.Set(1)
		s.opts.Logger.Error("Found a corrupt block on disk", "err", err)
		s.opts.OnDamage(err)
	}
	return err
}
