// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// aheadBytes is the least that stays allocated after the end of the log, so that elections and small
// entries work on a disk without a free byte.
const aheadBytes = 1 << 20

// Preallocated returns the bytes that can be appended to the log without any free disk space. It is
// 0 if that is unknown. It does not block.
func (s *Stores) Preallocated() int64 { return s.tail.remaining.Load() }

// ReleasePreallocated returns most of the unused part of the last segment to the file system.
func (s *Stores) ReleasePreallocated() error { return s.tail.release() }

// allocation manages the disk space of the last WAL segment. A segment is allocated at once if it
// fits easily, and otherwise just ahead of the log. Safe for concurrent use.
type allocation struct {
	remaining atomic.Int64 // See Stores.Preallocated.
	closing   atomic.Bool  // Ends the wait of a write for space.

	mu      sync.Mutex // Protects the fields below.
	file    *os.File
	inPlace bool // Whether a write to allocated space needs no further space.
	// The offsets at which the log, the allocated space and the file end.
	end, allocated, size int64
}

// reset makes f, which has data up to the offset end, the last segment.
func (a *allocation) reset(f *os.File, end int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.file, a.end = f, end
	a.size, a.allocated, a.inPlace = inspectAllocation(f)
	free, _, err := durable.DiskSpace(filepath.Dir(f.Name()))
	if isNew := end == 0; isNew && err == nil && free >= 2*a.size {
		a.extendLocked(a.size)
	}
	a.keepAheadLocked()
}

// advance must be called before a write to f that ends at the given offset.
func (a *allocation) advance(f *os.File, end int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f == a.file {
		a.end = max(a.end, end)
		a.keepAheadLocked()
	}
}

func (a *allocation) keepAheadLocked() {
	if a.allocated < min(a.end+aheadBytes, a.size) {
		a.extendLocked(min(a.end+2*aheadBytes, a.size))
	}
	if a.inPlace {
		a.remaining.Store(max(0, min(a.allocated, a.size)-a.end))
	}
}

// extendLocked ignores errors, because the writes may fit anyway, and report it if they do not.
func (a *allocation) extendLocked(to int64) {
	if allocate(a.file, a.allocated, to) == nil {
		a.allocated = to
	}
}

func (a *allocation) release() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	keep := a.end + 2*aheadBytes
	if min(a.allocated, a.size) <= keep {
		return nil
	}
	err := deallocate(a.file, keep, a.size)
	if err == nil {
		a.allocated = keep
		a.keepAheadLocked()
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
