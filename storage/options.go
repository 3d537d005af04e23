// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	// partition is the usual time span of a flushed block, in milliseconds.
	partition = compaction.Partition

	// maxFrozen limits the number of full memtables that are waiting to be flushed. At the limit,
	// MaybeFreeze stalls the apply goroutine. With a memory limit, it usually stalls earlier.
	maxFrozen = 8
	// maxFrozenTotal limits the number of frozen memtables of any size. Snapshots, imports and
	// writes into a deleted range freeze memtables that are not full, without waiting for flushes.
	maxFrozenTotal = 8 * maxFrozen
)

// Options configure a Store.
type Options struct {
	// Dir is the directory for the live blocks. Open deletes its contents.
	Dir string

	// FreezeSamples is the number of samples at which the active memtable is frozen. By default,
	// the allowance of memory.Samples decides, or a count of 128 Mi if there is no memory limit.
	FreezeSamples int64

	// MaxBlockSpan limits the time span of a compacted block. Longer blocks are cheaper to query, but
	// retention drops them later. Values below two hours count as two hours. The default is a tenth
	// of the retention period, and at most 31 days.
	MaxBlockSpan time.Duration

	// ScrubInterval is how often the checksums of all blocks are verified, reading at 32 MiB/s. If
	// it is zero, a scrub only runs after a read has encountered corruption.
	ScrubInterval time.Duration

	// OnDamage is called from one of the store's goroutines when a block is found to be corrupt.
	// The store keeps running, but reads of the corrupt data fail.
	OnDamage func(error)

	// OnWriteError is called, from any goroutine, when a write or fsync fails during a flush,
	// compaction or snapshot. The error is a durable.ErrWrite. The background goroutine that
	// encountered it exits.
	OnWriteError func(error)

	// Replaying reports whether the caller is replaying its log after a start. The store then leaves
	// new series unindexed until a query needs them. The default always returns false.
	Replaying func() bool

	// Manual disables the background goroutines. The caller must call FlushOne, CompactOne,
	// ResolveDeletesOne and DeduplicateOne instead. It is meant for tests that control the
	// schedule.
	Manual bool

	// Memory is the node's memory policy. Optional.
	Memory *memory.Policy

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// afterWrite lets tests replace the result of a flush to simulate a failing disk.
	afterWrite func(error) error
	// onDisk is called before files are created or read, so that tests can simulate a slow disk.
	onDisk func()
}

func (o *Options) setDefaults() {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.OnWriteError == nil {
		o.OnWriteError = func(error) {}
	}
	if o.OnDamage == nil {
		o.OnDamage = func(error) {}
	}
	if o.Replaying == nil {
		o.Replaying = func() bool { return false }
	}
	if o.onDisk == nil {
		o.onDisk = func() {}
	}
}

// NoTime is the value of a cutoff or maximum timestamp that has not been set yet.
const NoTime = int64(math.MinInt64)
