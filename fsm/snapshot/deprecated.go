// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"context"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Damaged is the former name of [Base.BlockErrors].
//
// Deprecated: Use BlockErrors.
func (b *Base) Damaged() []error { return b.BlockErrors() }

// Write is like WriteContext, but cannot be canceled.
//
// Deprecated: Use WriteContext.
func (s *State) Write(dir string) (blocks.File, error) {
	return s.WriteContext(context.Background(), dir)
}
