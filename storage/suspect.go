// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"slices"

	"github.com/oklog/ulid/v2"
)

// ScrubBlock is like Scrub, but starts with the given block, in which the caller has met corruption.
// It does nothing and returns false if that block is not installed.
func (s *storeState) ScrubBlock(id ulid.ULID) bool {
	if !slices.Contains(s.blockIDs(), id) {
		return false
	}
	s.suspects.Store(id, nil)
	s.Scrub()
	return true
}
