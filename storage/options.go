// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/storage/plan"
)

const (
	// partition is the time span of the blocks that a flush writes, in
	// milliseconds.
	partition = plan.Partition

	// samplesShare is the part of the memory that the samples of the active memtable may take on a small machine, sampleBytes what one
	// takes.
	samplesShare, sampleBytes = 0.1, 4.0
	// maxFrozen bounds the memory held by full memtables that wait for the flusher.
	// Beyond it MaybeFreeze blocks, and with it the applier.
	maxFrozen = 8
	// maxSmall bounds all of them: snapshots, imports and writes into a deleted range freeze memtables that are not full,
	// and do not wait for the flusher.
	maxSmall = 8 * maxFrozen
)

// Options configure a Store.
type Options struct {
	// Dir is the live directory. Open empties it.
	Dir string

	// FreezeSamples freezes the active memtable after that many samples. It bounds memory when no snapshot freezes it
	// earlier, as one mostly does. Default 128 Mi, and less with little memory.
	FreezeSamples int64

	// MaxBlockSpan bounds the time span of a merged block; a tenth of what the
	// cutoff keeps does so, too. Longer blocks are cheaper to query, but are dropped
	// later by retention. Default 31 days.
	MaxBlockSpan time.Duration

	// ScrubInterval is how often all blocks are compared with the checksums that
	// they were written with, at 32 MiB/s. Zero: only when a read has met damage.
	ScrubInterval time.Duration

	// OnDamage is called, on a goroutine of the store, when a block turns out not
	// to be what was written. The store goes on: reads of what is damaged fail.
	OnDamage func(error)

	// OnWriteError is called, on any goroutine, when the disk has failed a write or a
	// sync of a flush, a merge or a snapshot. The error is an ErrWrite. The flusher or
	// the merger does nothing more after it.
	OnWriteError func(error)

	// Newer tells whether blocks may have what binaries of former versions do not know: XOR2 chunks and start timestamps.
	// Default: they may.
	Newer func() bool

	// Manual switches the background work off; the caller calls FlushOne, MergeOne, SettleOne and CompareOne. For tests that
	// need a schedule of their own.
	Manual bool

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// afterWrite may give a flush another result, in tests of failing disks.
	afterWrite func(error) error
	// onDisk is called before files are made or read, in tests of slow disks.
	onDisk func()
}

func (o *Options) setDefaults() {
	o.FreezeSamples = cmp.Or(o.FreezeSamples, memory.Share(samplesShare/sampleBytes, 128<<20))
	o.MaxBlockSpan = cmp.Or(o.MaxBlockSpan, 31*24*time.Hour)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.OnWriteError == nil {
		o.OnWriteError = func(error) {}
	}
	if o.OnDamage == nil {
		o.OnDamage = func(error) {}
	}
	if o.Newer == nil {
		o.Newer = func() bool { return true }
	}
	if o.onDisk == nil {
		o.onDisk = func() {}
	}
}

// NoTime stands for "no timestamp yet" in cutoffs and largest timestamps.
const NoTime = int64(math.MinInt64)
