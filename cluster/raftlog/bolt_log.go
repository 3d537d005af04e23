// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// logsBucket is where raft-boltdb keeps the entries, by big-endian index.
var logsBucket = []byte("logs")

// boltLog is the bbolt log store. It frees disk space in segments, as the WAL does. bbolt itself never
// shrinks its file, so the log of one long absence would keep its space permanently.
type boltLog struct {
	*boltFile
	segmentBytes int64
	logger       *slog.Logger

	spaceMu  sync.Mutex // Protects the fields below.
	segments Segments   // The sizes omit bbolt's overhead.
	overhead int64      // The allocated bytes beyond those of segments, after the last release.
}

func (s *Stores) openBoltLog(path string) (_ *boltLog, err error) {
	b := &boltLog{segmentBytes: int64(s.options.SegmentBytes), logger: s.options.Logger}
	b.boltFile, err = s.openBoltFile(path, PartLog, b.loadSegments)
	if err != nil {
		return nil, err
	}
	b.releaseTruncated()
	return b, nil
}

func (b *boltLog) loadSegments(tx *bbolt.Tx) error {
	logs := tx.Bucket(logsBucket)
	if logs == nil {
		return nil
	}
	return logs.ForEach(func(index, value []byte) error {
		b.addLocked(binary.BigEndian.Uint64(index), len(value))
		return nil
	})
}

func (b *boltLog) addLocked(index uint64, bytes int) {
	if len(b.segments) == 0 || b.segments[len(b.segments)-1].Bytes >= b.segmentBytes {
		b.segments = append(b.segments, Segment{})
	}
	tail := &b.segments[len(b.segments)-1]
	tail.Last, tail.Bytes = index, tail.Bytes+int64(bytes)
}

func (b *boltLog) listSegments() (Segments, error) {
	b.spaceMu.Lock()
	defer b.spaceMu.Unlock()
	return slices.Clone(b.segments), nil
}

// IsMonotonic reports true although the store could hold gaps. That makes Raft clear the log after
// InstallSnapshot, as it does for the WAL, so that a later startup never finds a gap after an older
// snapshot.
func (*boltLog) IsMonotonic() bool { return true }

func (b *boltLog) StoreLog(l *raft.Log) error { return b.StoreLogs([]*raft.Log{l}) }

func (b *boltLog) StoreLogs(ls []*raft.Log) error {
	if err := b.boltFile.StoreLogs(ls); err != nil {
		return err
	}
	b.spaceMu.Lock()
	defer b.spaceMu.Unlock()
	for _, l := range ls {
		b.addLocked(l.Index, len(l.Data))
	}
	return nil
}

// DeleteRange removes entries from one end of the log.
func (b *boltLog) DeleteRange(lo, hi uint64) error {
	if err := b.boltFile.DeleteRange(lo, hi); err != nil {
		return err
	}
	first, last, err := Bounds(b.boltFile)
	if err != nil {
		return err
	}
	b.spaceMu.Lock()
	kept := b.segments[len(b.segments.Through(max(first, 1)-1)):]
	if last == 0 {
		kept = nil
	} else if last < lo { // A conflict has removed the newest entries.
		kept = kept[:min(len(kept.Through(last-1))+1, len(kept))]
		kept[len(kept)-1].Last = last
	}
	b.segments = kept
	b.spaceMu.Unlock()
	b.releaseTruncated()
	return nil
}

// releaseTruncated returns the free pages to the file system if they amount to a segment. Fewer are
// left for the next entries. A failure costs only space, so it must not stop the node.
func (b *boltLog) releaseTruncated() {
	b.spaceMu.Lock()
	defer b.spaceMu.Unlock()
	unused := allocatedBytes(b.path) - b.segments.Bytes() - b.overhead
	if unused < b.segmentBytes {
		return
	}
	if err := b.deallocateFreePages(); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		b.logger.Warn("Failed to free the disk space of truncated Raft log entries", "file", b.path, "err", err)
	}
	b.overhead = max(0, allocatedBytes(b.path)-b.segments.Bytes())
}

// deallocateFreePages punches holes where the unreachable pages are. That is safe in a crash, because
// the last transaction is durable and does not refer to them.
func (b *boltFile) deallocateFreePages() (err error) {
	f, err := os.OpenFile(b.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	b.mu.Lock()
	defer b.mu.Unlock()
	return catchPanic(func() error {
		p := &boltPages{file: f, skipLeaves: true}
		p.walkFile()
		for from, to := uint64(0), uint64(0); from < p.high; from = to + 1 {
			for to = from; to < p.high && !p.seen[to]; {
				to++
			}
			if to == from {
				continue
			}
			if err := deallocate(f, int64(from*p.pageSize), int64(to*p.pageSize)); err != nil {
				return err
			}
		}
		return nil
	})
}
