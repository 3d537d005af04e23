// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pages

// ErrDamaged is the former name of [ErrCorrupt].
//
// Deprecated: Use ErrCorrupt.
var ErrDamaged = ErrCorrupt
