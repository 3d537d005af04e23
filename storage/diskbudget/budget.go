// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package diskbudget divides a node's free disk space among the operations that can wait:
// compactions, cleanups, imports, catch-ups and caches. Each reserves its output before it starts.
//
// Flushes, memtable files and the Raft log cannot wait, and reserve nothing. Instead, reservations
// leave space for them above --storage.min-free, so that maintenance does not stop writes.
//
// Each operation must leave this much free:
//
//   - A compaction, an import or a rewrite for a user snapshot leaves --storage.min-free, the size
//     of the memtables, and one segment of the Raft log. A smaller import leaves only its own size
//     instead of the segment.
//   - A requested tombstone cleanup, an export or the migration of a write-ahead log need not leave
//     the segment. On a disk that is already low, half of --storage.min-free is enough. The
//     automatic removal of deleted or expired samples follows this rule only on a low disk.
//   - A catch-up need not leave space for the memtables either.
//   - On a low disk, a cleanup, an upload or a catch-up that frees space leaves only a quarter of the
//     free space, so that no shortage is too deep to end. The same holds for a requested cleanup or
//     an upload while the disks of other nodes have stopped the writes.
//   - The object storage cache leaves as much as a compaction, and its pages also leave space for
//     the largest block. When the cache is cleared, the index headers in use stay.
//
// A reservation that does not fit takes the space of optional data: first of the cache, and then of the
// log entries that only spare an absent member a snapshot. Both stay if it would not fit without them.
//
// The budget never stops the ingestion of samples. Package cluster/disk does that, and its
// comment lists the other packages that manage disk space.
package diskbudget

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Kind names an operation in metrics and log messages.
type Kind string

// The operations that reserve disk space.
const (
	Compaction Kind = "compaction"
	Cleanup    Kind = "cleanup" // Removes deleted or expired samples from a local block.
	Bucket     Kind = "bucket"  // Builds a block for object storage.
	Import     Kind = "import"
	CatchUp    Kind = "catch_up"
	Snapshot   Kind = "snapshot" // A user snapshot or an export.
)

var kinds = []Kind{Compaction, Cleanup, Bucket, Import, CatchUp, Snapshot}

// RetryInterval is how often a postponed operation should try again. There is no notification,
// because other programs can free space too.
const RetryInterval = 5 * time.Second

// Unlimited is the size of a disk that cannot be measured. Small multiples of it do not overflow.
const Unlimited = int64(math.MaxInt64 / 1024)

// blocksPerDisk limits the size of a block, so that any block can be rewritten on a disk that is a
// tenth larger than its data.
const blocksPerDisk = 16

// Config holds the settings that depend on the Raft node.
type Config struct {
	// MinFree is --storage.min-free.
	MinFree int64
	// LogBytes is the space that is left for the growth of the Raft log.
	LogBytes int64
	// DiskSpace replaces durable.DiskSpace if it is not nil.
	DiskSpace func(dir string) (free, total int64, err error)
	// Low reports whether the disk of the node counts as low, which it keeps doing until it
	// has somewhat more than MinFree. It may be nil.
	Low func() bool
	// WritesStopped reports whether the cluster rejects samples because its disks are low. It may be nil.
	WritesStopped func() bool
	// ReleasePinned implements Budget.ReleasePinned. It may be nil.
	ReleasePinned func(context.Context)
	// GiveWay deletes files that nobody needs, until enough reports true. It is called before each
	// reservation, under the same rules as Cache.Clear. It may be nil.
	GiveWay func(enough func() bool)
	// OptionalLog returns the size of the Raft log entries that reservations may displace. TrimLog
	// deletes at least the given size of them if it can, under the same rules as Cache.Clear, and
	// returns the deleted size. Both may be nil.
	OptionalLog func() int64
	TrimLog     func(bytes int64) int64

	paused bool
}

// Budget tracks the reservations on one file system. It is safe for concurrent use. A nil Budget
// grants every reservation.
type Budget struct {
	dir        string
	flushBytes func() int64
	config     atomic.Pointer[Config]
	cache      atomic.Pointer[Cache]
	shortages  *shortages

	// mu is held while the disk is measured, so that two callers cannot reserve the same space.
	mu       sync.Mutex
	granted  map[*Reservation]struct{}
	reserved atomic.Int64 // The total size of granted.
}

// New returns the Budget for the file system of dir. flushBytes returns the space that is needed to
// write the samples in memory, and must not block. reg may be nil.
func New(dir string, flushBytes func() int64, logger *slog.Logger, reg prometheus.Registerer) *Budget {
	b := &Budget{dir: dir, flushBytes: flushBytes, shortages: newShortages(logger, reg), granted: map[*Reservation]struct{}{}}
	b.Configure(Config{})
	b.registerMetrics(reg)
	return b
}

// Configure replaces the settings and ends a Pause.
func (b *Budget) Configure(c Config) {
	if c.DiskSpace == nil {
		c.DiskSpace = durable.DiskSpace
	}
	b.config.Store(&c)
}

// Pause rejects all reservations until the next call to Configure. It covers the time at startup
// when the blocks are loaded but the settings are not known yet.
func (b *Budget) Pause() { b.Configure(Config{paused: true}) }

// MaxBlockBytes returns the size of the largest block that should be written to this disk.
func (b *Budget) MaxBlockBytes() int64 {
	if b == nil {
		return Unlimited
	}
	_, total, err := b.config.Load().DiskSpace(b.dir)
	if err != nil || total <= 0 {
		return Unlimited
	}
	return total / blocksPerDisk
}

// Available returns the size of the largest reservation that Reserve would grant now, if it can
// delete all optional data.
func (b *Budget) Available() int64 { return max(0, b.Headroom()+b.optionalLogBytes()) }

// Headroom is like Available, but leaves the Raft log as it is. It is negative if the disk lacks the
// space that reservations have to leave.
func (b *Budget) Headroom() int64 { return b.measure().available() + b.cacheBytes() }

// Free returns the free disk space, and reports whether the disk is low.
func (b *Budget) Free() (bytes int64, low bool) {
	s := b.measure()
	return s.free, s.isLow()
}

// Spare returns the unreserved space above --storage.min-free. It is negative below that.
func (b *Budget) Spare() int64 { return b.measure().spare() }

// SpareInReserve is like Spare, but includes the upper half of --storage.min-free on a low disk.
func (b *Budget) SpareInReserve() int64 {
	s := b.measure()
	return s.availableInReserve() + s.flush
}

// CheckRaftSnapshot returns an error that wraps durable.ErrDiskFull if a Raft snapshot may not fit,
// even in the space that reservations leave. The last snapshot has written lastBytes, and changed
// says whether entries were applied since.
func (b *Budget) CheckRaftSnapshot(lastBytes int64, changed bool) error {
	s := b.measure()
	needed := lastBytes + s.unwritten
	if changed {
		needed += s.flush
	}
	if needed > s.free {
		return fmt.Errorf("%w: %d bytes free, but a Raft snapshot and running operations may need %d", durable.ErrDiskFull, s.free, needed)
	}
	return nil
}

// Reserved returns the total size of the current reservations.
func (b *Budget) Reserved() int64 {
	if b == nil {
		return 0
	}
	return b.reserved.Load()
}

// Reserve reserves space for the output of an operation. If the output does not fit, Reserve
// records that in a metric and the log, and returns an error that wraps durable.ErrDiskFull.
func (b *Budget) Reserve(kind Kind, bytes int64) (*Reservation, error) {
	return b.reserve(kind, bytes, func(s space) int64 {
		if kind == Import {
			// The island merge after a shortage must fit although the disk has only just recovered.
			s.log = min(s.log, max(0, bytes))
		}
		return s.available()
	})
}

// ReserveToFree is like Reserve, for an operation that can end a shortage, such as the removal of
// deleted or expired samples. It may use more of the disk.
func (b *Budget) ReserveToFree(kind Kind, bytes int64) (*Reservation, error) {
	return b.reserve(kind, bytes, func(s space) int64 {
		// A leader with just over MinFree would otherwise never upload what fills its peers' disks.
		// Without writes, its own disk does not become low either.
		s.low = s.low || s.writesStopped
		return s.availableToFree()
	})
}

// ReserveToCleanUp is like ReserveToFree on a low disk, and otherwise like Reserve. It is for automatic
// rewrites of local blocks. They must not use the space of the Raft log, because snapshots can pin
// their inputs for long, and the next log segment would then stop writes.
func (b *Budget) ReserveToCleanUp(kind Kind, bytes int64) (*Reservation, error) {
	return b.reserve(kind, bytes, func(s space) int64 {
		if s.isLow() {
			return s.availableToFree()
		}
		return s.available()
	})
}

// ReserveToCatchUp leaves no space for flushes, and on a low disk only half of --storage.min-free.
// It is for data without which the node applies no further entry, so that its memtable is not flushed
// before either.
func (b *Budget) ReserveToCatchUp(kind Kind, bytes int64) (*Reservation, error) {
	return b.reserve(kind, bytes, func(s space) int64 { return s.availableInReserve() + s.flush })
}

// ReserveToShrink is like ReserveToCatchUp, for a snapshot that is smaller than the state that it
// replaces. It may use as much of --storage.min-free as ReserveToFree.
func (b *Budget) ReserveToShrink(kind Kind, bytes int64) (*Reservation, error) {
	return b.reserve(kind, bytes, func(s space) int64 { return s.availableToFree() + s.flush })
}

func (b *Budget) reserve(kind Kind, bytes int64, limit func(space) int64) (*Reservation, error) {
	r := &Reservation{budget: b, bytes: min(max(0, bytes), Unlimited)}
	if b == nil {
		return r, nil
	}
	if b.config.Load().paused {
		return nil, fmt.Errorf("%w: no space can be reserved until the node has started", durable.ErrDiskFull)
	}
	giveWay := b.config.Load().GiveWay
	if giveWay != nil {
		giveWay(func() bool { return r.bytes <= limit(b.measure()) })
	}
	expectedFree := b.makeSpace(r.bytes, limit)
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.measureLocked()
	s.free = max(s.free, expectedFree)
	available := limit(s)
	if r.bytes > available {
		kept := s.free - available
		minFree := min(s.minFree, kept)
		err := fmt.Errorf("%w: %d bytes free, but %d are needed: %d for the new data and %d for --storage.min-free, "+
			"plus %d for flushes, the Raft log and running operations",
			durable.ErrDiskFull, s.free, r.bytes+kept, r.bytes, minFree, kept-minFree)
		b.shortages.record(kind, err)
		return nil, err
	}
	b.grantLocked(r)
	return r, nil
}

func (b *Budget) grantLocked(r *Reservation) {
	b.granted[r] = struct{}{}
	b.reserved.Add(r.bytes)
}

// ReleasePinned frees the replaced blocks that Raft snapshots still link to, if they take enough
// space to be worth a snapshot, and waits for that. A series of rewrites calls it after each one, so
// that the old copies do not pile up. It must not be called from the apply goroutine.
func (b *Budget) ReleasePinned(ctx context.Context) {
	if b == nil {
		return
	}
	if release := b.config.Load().ReleasePinned; release != nil {
		release(ctx)
	}
}

func (b *Budget) measure() space {
	if b == nil {
		return space{free: Unlimited}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.measureLocked()
}

func (b *Budget) measureLocked() space {
	c := b.config.Load()
	if c.paused {
		return space{}
	}
	s := space{minFree: c.MinFree, log: c.LogBytes, flush: b.flushBytes(), low: c.Low != nil && c.Low()}
	s.writesStopped = c.WritesStopped != nil && c.WritesStopped()
	// In this order, bytes that are written meanwhile count twice rather than not at all.
	for r := range b.granted {
		s.unwritten += r.unwrittenLocked()
	}
	var err error
	if s.free, _, err = c.DiskSpace(b.dir); err != nil {
		s.free = Unlimited
	}
	return s
}

// space is a measurement of the disk, in bytes.
type space struct {
	free       int64
	unwritten  int64 // Reserved, but still part of free.
	minFree    int64
	flush, log int64
	low        bool // See Config.Low.

	writesStopped bool // See Config.WritesStopped.
}

func (s space) isLow() bool { return s.low || s.free < s.minFree }

func (s space) spare() int64 { return s.free - s.unwritten - s.minFree }

func (s space) available() int64 { return s.spare() - s.flush - s.log }

// availableInReserve includes the upper half of minFree if the disk is already low.
func (s space) availableInReserve() int64 { return s.availableAbove(s.minFree / 2) }

// availableToFree never reaches zero because of minFree, however little of it is left.
func (s space) availableToFree() int64 { return s.availableAbove(min(s.minFree/2, s.free/4)) }

func (s space) availableAbove(floorIfLow int64) int64 {
	floor := s.minFree
	if s.isLow() {
		floor = floorIfLow
	}
	return s.free - s.unwritten - floor - s.flush
}
