// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// zeros are written ahead of the log, so many at once.
var zeros [256 << 10]byte

// segmentFiles are raft-wal's files, with cheaper syncs.
//
// A new segment has its room, but the file system must still note each block that is first written, and a sync writes that note, too. So
// zeros are written ahead of the log, as PostgreSQL does, and most syncs have data alone. The file reads the same with and without them.
type segmentFiles struct{ *fs.FS }

func (s segmentFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := s.FS.Create(dir, name, size)
	if err != nil {
		return nil, err
	}
	return &segmentFile{File: f.(*fs.File), size: int64(size)}, nil
}

// segmentFile has one writer.
type segmentFile struct {
	*fs.File
	size    int64 // that it was made with
	written int64 // nothing has been written from here on
	synced  bool  // once, and with it its directory
}

func (f *segmentFile) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(b, at)
	end := at + int64(n)
	if end <= f.written {
		return n, err
	}
	f.written = end
	if err == nil && end < f.size && n < len(zeros)/2 { // large writes would have used them up at once
		var more int
		more, err = f.File.WriteAt(zeros[:min(int64(len(zeros)), f.size-end)], end)
		f.written += int64(more)
	}
	return n, err
}

func (f *segmentFile) Sync() error {
	if f.synced {
		return durable.SyncData(&f.File.File)
	}
	err := f.File.Sync()
	f.synced = err == nil
	return err
}
