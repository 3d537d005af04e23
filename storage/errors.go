// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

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

// corruptionTexts are in the errors for a wrong checksum, and for a corrupt length, with which TSDB
// cannot find the checksum. It has no error type for them.
var corruptionTexts = []string{"checksum", "invalid size", "invalid uvarint", "doesn't include enough bytes"}

// reportReadError starts a scrub if err indicates corruption, and returns err. The client receives
// the error, and the scrub confirms the corruption.
func (s *storeState) reportReadError(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if slices.ContainsFunc(corruptionTexts, func(part string) bool { return strings.Contains(text, part) }) {
		s.suspectBlocksIn(text)
		s.Scrub()
	}
	return err
}

// suspectBlocksIn records the blocks whose directories are named in the text of an error.
func (s *storeState) suspectBlocksIn(text string) {
	for _, rest := range strings.Split(text, filepath.Clean(s.opts.Dir)+string(filepath.Separator))[1:] {
		id, err := ulid.ParseStrict(rest[:min(len(rest), ulid.EncodedSize)])
		if err == nil {
			s.suspects.Store(id, nil)
		}
	}
}

// reportCorruption calls Options.OnDamage if err indicates corruption, so that the node can repair
// itself. It returns err.
func (s *storeState) reportCorruption(err error) error {
	if errors.Is(err, durable.ErrCorrupt) {
		s.suspectBlocksIn(err.Error())
		s.metrics.corrupt.Set(1)
		s.opts.Logger.Error("Found a corrupt block on disk", "err", err)
		s.opts.OnDamage(err)
	}
	return err
}
