// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

// segmentFile is a WAL segment under any name. It is a types.VFS that only opens this file.
type segmentFile struct {
	*fs.FS
	name      string
	first, id uint64
}

func (s segmentFile) OpenReader(dir, _ string) (types.ReadableFile, error) {
	return s.FS.OpenReader(dir, s.name)
}

// listSegments returns the segments in dir in the order of their creation, including unlisted ones.
func listSegments(dir string) (all []segmentFile, _ error) {
	es, err := os.ReadDir(dir)
	for _, e := range es {
		s := segmentFile{FS: fs.New(), name: e.Name()}
		if _, err := fmt.Sscanf(s.name, "%020d-%016x.wal", &s.first, &s.id); err == nil {
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b segmentFile) int { return cmp.Compare(a.id, b.id) })
	return all, unlessLoss(err)
}

// isWhole reports whether all entries of l are readable, and l covers the given segments.
func (l logCopy) isWhole(segments []segmentFile) bool {
	if l.stores == nil || l.last == 0 || l.last < l.stores.DurableEnd() {
		return false
	}
	for _, s := range segments {
		_, err := os.Stat(filepath.Join(l.dir, "wal", s.name))
		if err != nil || filepath.Ext(s.name) != ".wal" {
			return false
		}
	}
	return l.each(l.first, l.last, func(*raft.Log) error { return nil }, func(_, _ uint64) error { return errNoIntactCopy }) == nil
}

// addSegments adds the entries to l that can only be read without the metadata of the WAL. A file
// copy has the metadata and each segment from different times, and raft-wal then rejects the whole
// log or ignores segments. The entries go into a BoltDB log, because that may have gaps.
func (d *DataDir) addSegments(l *logCopy, suffix string) error {
	files := raftlog.Files(d.raftDir(), raftlog.WAL, false)
	segments, err := listSegments(files[0] + suffix)
	if err != nil || len(segments) == 0 || l.isWhole(segments) {
		return err
	}
	dir, err := os.MkdirTemp(d.scratch, "segments")
	if err != nil {
		return err
	}
	to := raftlog.Files(dir, raftlog.BoltDB, false)
	db, err := raftboltdb.New(raftboltdb.Options{Path: to[0], NoSync: true})
	if err != nil {
		return err
	}
	for i := 0; i < len(segments) && err == nil; i++ {
		err = segments[i].copyTo(db, files[0]+suffix)
	}
	if err := errors.Join(err, db.Close(), copyStore(files[1]+suffix, to[1])); err != nil {
		return err
	}
	if l.segments, err = d.openStores(dir, raftlog.BoltDB); err != nil {
		return err
	}
	first, last, err := raftlog.Bounds(l.segments.Log)
	if last > 0 {
		l.first, l.last = min(cmp.Or(l.first, first), first), max(l.last, last)
	}
	d.end = max(d.end, last, l.segments.DurableEnd())
	return err
}

// copyTo stores the entries of s in db, with the checksums that package raftlog verifies on reads.
func (s segmentFile) copyTo(db raft.LogStore, dir string) error {
	var entries []*raft.Log
	err := segment.NewFiler(dir, s).DumpSegment(s.first, s.id, 0, 0, func(_ types.SegmentInfo, raw types.LogEntry) (bool, error) {
		e := decodeEntry(slices.Clone(raw.Data))
		if e != nil && e.Index == raw.Index {
			entries = append(entries, e)
		}
		return true, nil
	})
	if err := unlessLoss(err); err != nil || len(entries) == 0 {
		return err
	}
	// Earlier segments keep the entries that a new leader has overwritten.
	return errors.Join(db.DeleteRange(s.first, math.MaxUint64), db.StoreLogs(entries))
}

// decodeEntry returns nil if b is malformed.
func decodeEntry(b []byte) *raft.Log {
	defer func() { _ = recover() }() // The codec panics on some malformed lengths.
	var e raft.Log
	if new(wal.BinaryCodec).Decode(b, &e) != nil {
		return nil
	}
	return &e
}
