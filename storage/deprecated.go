// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// BlockFiles is the former name of [blocks.Files].
//
// Deprecated: Use blocks.Files.
type BlockFiles = blocks.Files

// File is the former name of [blocks.File].
//
// Deprecated: Use blocks.File.
type File = blocks.File

// Sums is the former name of [blocks.Sums].
//
// Deprecated: Use blocks.Sums.
type Sums = blocks.Sums

// TotalBytes returns the size of all files of the blocks.
//
// Deprecated: Use blocks.TotalBytes.
func TotalBytes(bs []blocks.Files) int64 { return blocks.TotalBytes(bs) }

// ErrDamaged is wrapped by errors about corrupt files in the data directory.
//
// Deprecated: Use fsm.FSM.Corruption to find out whether local storage is corrupt.
var ErrDamaged = durable.ErrDamaged

// ErrWrite is wrapped by errors about a write or fsync that the disk failed.
//
// Deprecated: Use fsm.FSM.Err to find out whether local storage has failed.
var ErrWrite = durable.ErrWrite

// Advice returns the remedy for an operating system error below the data directory dir, or "" if
// none is known.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func Advice(err error, dir string) string { return durable.Advice(err, dir) }

// Explain appends the Advice, if there is any, to err.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func Explain(err error, dir string) error { return durable.Explain(err, dir) }

// MarkWrite wraps err in ErrWrite if it is an I/O error from a write or fsync.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func MarkWrite(err error) error { return durable.MarkWrite(err) }

// Refused reports whether err is an operating system error or a timeout that says nothing about the
// content of a file, such as a permission error.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func Refused(err error) bool { return durable.Refused(err) }
