// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// The log counts as busy after busyWrites writes in a row that were at most busyGap apart.
const (
	busyWrites = 16
	busyGap    = 25 * time.Millisecond
)

// zeros is the chunk that is written ahead of the end of the log.
var zeros [256 << 10]byte

// segmentFiles is raft-wal's file system with cheaper syncs.
//
// A new segment is preallocated, but the first write to each block still updates file system
// metadata, which the next sync must flush too. Like PostgreSQL, segmentFiles writes zeros ahead of
// the log, so that most syncs flush only data. The zeros do not change the file's contents.
//
// Only a busy log gets zeros, because they double the bytes written. Linux also caches them in
// large folios, each of which counts as written in full whenever an entry changes a part of it.
type segmentFiles struct {
	*fs.FS
	tail *allocation
}

func (s segmentFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := s.FS.Create(dir, name, 0) // raft-wal's own preallocation would fail on a low disk.
	if err != nil {
		return nil, err
	}
	file := f.(*fs.File)
	if err := errors.Join(file.Truncate(int64(size)), file.Sync()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	s.tail.reset(&file.File, 0)
	return &segmentFile{WritableFile: f, file: &file.File, tail: s.tail, size: int64(size)}, nil
}

// OpenWriter opens the last segment at startup. Only that one can have a failed or torn write.
func (s segmentFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	durable.Evict(filepath.Join(dir, name))
	f, err := s.FS.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	end, err := eraseTornSeal(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	file := f.(*os.File)
	s.tail.reset(file, end)
	return &segmentFile{WritableFile: f, file: file, tail: s.tail}, nil
}

// segmentFile is a WAL segment. It supports only a single writer.
type segmentFile struct {
	types.WritableFile
	file    *os.File
	tail    *allocation
	size    int64 // Zeros are written up to this offset.
	written int64 // Offset of the first byte that has never been written.
	synced  bool  // Whether the file and its directory have had a full fsync.

	lastWrite time.Time
	streak    int // Writes since the last gap of more than busyGap.
}

func (f *segmentFile) WriteAt(b []byte, at int64) (int, error) {
	f.tail.advance(f.file, at+int64(len(b)))
	n, err := f.writeWhenItFits(b, at)
	now := time.Now()
	if f.streak++; now.Sub(f.lastWrite) > busyGap {
		f.streak = 0
	}
	f.lastWrite = now
	end := at + int64(n)
	if end <= f.written {
		return n, err
	}
	f.written = end
	// Skip this for large writes, which would use up the zeros at once.
	if err == nil && f.streak >= busyWrites && end < f.size && n < len(zeros)/2 {
		var more int
		more, err = f.file.WriteAt(zeros[:min(int64(len(zeros)), f.size-end)], end)
		f.written += int64(more)
		if durable.IsNoSpace(err) {
			err = nil // The zeros only save time.
		}
	}
	return n, err
}

// writeWhenItFits retries on a full disk until the log is closed. That is safe, unlike the retry of a
// sync. The cluster treats the node like one whose disk hangs, and island mode keeps alerting, whereas
// an error would stop the process. Options.WriteTimeout limits the wait.
func (f *segmentFile) writeWhenItFits(b []byte, at int64) (int, error) {
	const retryDelay = 500 * time.Millisecond
	for {
		n, err := f.file.WriteAt(b, at)
		if !durable.IsNoSpace(err) || f.tail.closing.Load() {
			return n, err
		}
		time.Sleep(retryDelay)
	}
}

func (f *segmentFile) Sync() error {
	if f.synced {
		return durable.SyncData(f.file)
	}
	err := f.WritableFile.Sync()
	f.synced = err == nil
	return err
}
