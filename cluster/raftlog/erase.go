// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/types"
)

// Neither log store removes a truncated entry from the disk at once. raft-wal only deletes whole
// segments, and bbolt leaves the entry in a free page until it needs that page. This file closes both
// gaps, for entries that hold deleted label values.

// maxZeroedBytes limits the free pages that are overwritten while the store is locked.
const maxZeroedBytes = 8 << 20

// EndSegment makes the next write the last one of its WAL segment, so that a truncation up to that
// write deletes the files of all earlier entries. It has no effect on a bbolt log.
func (s *Stores) EndSegment() { s.endSegment.Store(true) }

// EraseTruncated overwrites what bbolt has left of truncated entries. That includes the stable store,
// which briefly holds an entry during a repair of the WAL.
func (s *Stores) EraseTruncated() (err error) {
	for _, b := range s.boltFiles {
		for more := true; more && err == nil; {
			more, err = b.zeroFreePages()
		}
	}
	return err
}

// endingFiler is raft-wal's segment filer with segments that can be ended early.
type endingFiler struct {
	types.SegmentFiler
	requested *atomic.Bool
	tail      *allocation
}

func (f endingFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	return f.wrap(f.SegmentFiler.Create(info))
}

func (f endingFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	return f.wrap(f.SegmentFiler.RecoverTail(info))
}

func (f endingFiler) wrap(w types.SegmentWriter, err error) (types.SegmentWriter, error) {
	if err != nil {
		return nil, err
	}
	return endingSegment{w, f.requested, f.tail}, nil
}

type endingSegment struct {
	types.SegmentWriter
	requested *atomic.Bool
	tail      *allocation
}

// Append seals the segment on request. raft-wal then starts the next one, as it does for a full
// segment.
func (s endingSegment) Append(entries []types.LogEntry) error {
	err := s.SegmentWriter.Append(entries)
	if err == nil && s.requested.Swap(false) {
		_, err = s.ForceSeal()
		// A sealed segment stays until a snapshot covers it, so its unused space could keep the disk
		// low. A failure costs only that space, whereas an error would stop the node.
		_ = s.tail.release()
	}
	return err
}

// boltFile is a raft-boltdb store whose free pages can be overwritten while it is open.
type boltFile struct {
	store *raftboltdb.BoltStore
	path  string
	// mu is held for reading during each transaction. A read may still use pages that a later write
	// has freed.
	mu sync.RWMutex
}

// zeroFreePages overwrites some of the unreachable pages, and reports whether others may be left.
// That is safe in a crash, because the last transaction is durable and does not refer to them.
func (b *boltFile) zeroFreePages() (more bool, err error) {
	f, err := os.OpenFile(b.path, os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, f.Sync(), f.Close()) }()
	b.mu.Lock()
	defer b.mu.Unlock()
	err = catchPanic(func() error {
		p := walkBolt(f)
		zero := make([]byte, p.pageSize)
		for id, written := uint64(0), 0; id < p.high && !more; id++ {
			if p.seen[id] || bytes.Equal(p.read(id*p.pageSize, p.pageSize), zero) {
				continue
			}
			if _, err := f.WriteAt(zero, int64(id*p.pageSize)); err != nil {
				return err
			}
			written += len(zero)
			more = written >= maxZeroedBytes
		}
		return nil
	})
	return more, err
}

func (b *boltFile) FirstIndex() (uint64, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.FirstIndex()
}

func (b *boltFile) LastIndex() (uint64, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.LastIndex()
}

func (b *boltFile) GetLog(i uint64, l *raft.Log) error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.GetLog(i, l)
}

func (b *boltFile) StoreLog(l *raft.Log) error { return b.StoreLogs([]*raft.Log{l}) }

func (b *boltFile) StoreLogs(ls []*raft.Log) error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.StoreLogs(ls)
}

func (b *boltFile) DeleteRange(lo, hi uint64) error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.DeleteRange(lo, hi)
}

func (b *boltFile) Get(k []byte) ([]byte, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.Get(k)
}

func (b *boltFile) Set(k, v []byte) error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.store.Set(k, v)
}
