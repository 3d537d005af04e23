// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package files

// ErrWrongBytes is the former name of [ErrChecksumMismatch].
//
// Deprecated: Use ErrChecksumMismatch.
var ErrWrongBytes = ErrChecksumMismatch

// Note is the former name of [ProgressFunc].
//
// Deprecated: Use ProgressFunc.
type Note = ProgressFunc
