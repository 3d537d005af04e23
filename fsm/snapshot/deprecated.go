// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

// Damaged is the former name of [Base.BlockErrors].
//
// Deprecated: Use BlockErrors.
func (b *Base) Damaged() []error { return b.BlockErrors() }
