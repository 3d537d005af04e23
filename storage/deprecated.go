// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"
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
var ErrDamaged = durable.ErrCorrupt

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
func Explain(err error, dir string) error { return durable.WithAdvice(err, dir) }

// MarkWrite wraps err in ErrWrite if it is an I/O error from a write or fsync.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func MarkWrite(err error) error { return durable.MarkWriteFailure(err) }

// Refused reports whether err is an operating system error or a timeout that says nothing about the
// content of a file, such as a permission error.
//
// Deprecated: This helper is not specific to storage and has no public replacement.
func Refused(err error) bool { return durable.IsSystemError(err) }

// MergeOne is the former name of [Store.CompactOne].
//
// Deprecated: Use CompactOne.
func (s *Store) MergeOne() (bool, error) { return s.CompactOne() }

// Hidden is the former name of [DeletedIntervals].
//
// Deprecated: Use DeletedIntervals.
func Hidden(dels []Deletion, ls labels.Labels, mint, maxt int64) (ivs tombstones.Intervals) {
	return DeletedIntervals(dels, ls, mint, maxt)
}

// LookAhead is the former name of [storeState.PreloadImport].
//
// Deprecated: Use PreloadImport.
func (s *storeState) LookAhead(ctx context.Context, dir string, from []blocks.Files) error {
	return s.PreloadImport(ctx, dir, from)
}

// Known is the former name of [SeriesResolver].
//
// Deprecated: Use SeriesResolver.
type Known = SeriesResolver

// PersistCommon is the former name of [Snapshot.PersistCompatible].
//
// Deprecated: Use PersistCompatible.
func (p *Snapshot) PersistCommon(ctx context.Context, dst string) error {
	return p.PersistCompatible(ctx, dst)
}

// SettleOne is the former name of [storeState.ResolveDeletesOne].
//
// Deprecated: Use ResolveDeletesOne.
func (s *storeState) SettleOne() (bool, error) { return s.ResolveDeletesOne() }

// CompareOne is the former name of [storeState.DeduplicateOne].
//
// Deprecated: Use DeduplicateOne.
func (s *storeState) CompareOne() (bool, error) { return s.DeduplicateOne() }

// SetReserveCheck does nothing.
//
// Deprecated: Rewrites reserve their space in the DiskBudget.
func (s *Store) SetReserveCheck(func(bytes int64) bool) {}

// CleanWithSpace calls Clean.
//
// Deprecated: Use Clean, which waits for disk space too.
func (s *Store) CleanWithSpace(ctx context.Context) error { return s.Clean(ctx) }

// Reset is like ResetAt, but leaves the log position unchanged.
//
// Deprecated: Use ResetAt, or blocks can record a position that is older than their samples.
func (s *Store) Reset(c *Content, cutoff int64, known SeriesResolver) {
	s.ResetAt(s.pos, c, cutoff, known)
}

// Flush is like FlushContext, but cannot be canceled.
//
// Deprecated: Use FlushContext.
func (p *Snapshot) Flush() error { return p.FlushContext(context.Background()) }
