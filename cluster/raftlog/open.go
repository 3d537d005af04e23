// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package raftlog provides Raft's LogStore and StableStore. It treats entry payloads as opaque.
//
// Raft's safety depends on nodes remembering what they have acknowledged, so this package ensures
// that data is never lost or altered silently. The log is stored by raft-wal or raft-boltdb, and
// the term and vote by raft-boltdb. These layers wrap them, in order from Raft to the disk:
//
//   - logCache keeps the newest entries in memory for replication.
//   - guard times each write and stops the process if one fails.
//   - orderedVotes stores the two parts of a vote in the order that is safe in a crash.
//   - checksumLog and checksumStable checksum every value and record where the log ends.
//   - repairingLog works around a defect in raft-wal.
//
// OpenVerified verifies the stores before Raft reads them. It quarantines corrupt files, and the
// node then recovers their contents from its peers.
package raftlog

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/deucaliondb/deucalion/internal/memory"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// The supported kinds of log store.
const (
	WAL    = "wal"
	BoltDB = "boltdb"
)

// ErrOtherKind is returned when the directory was created with a different kind of log store.
var ErrOtherKind = errors.New("data directory uses a different log store")

// Keys that this package adds to the stable store.
var (
	keyLogStore    = []byte("deucalion-log-store") // Kind of log store that the directory uses.
	keyRepairEntry = []byte("deucalion-heal-entry")
)

const stableFile = "stable.db"

// LogStore is the interface that every layer of the log implements.
type LogStore interface {
	raft.LogStore
	raft.MonotonicLogStore
}

// Bounds returns the first and last index of log, or zeros if it is empty.
func Bounds(log raft.LogStore) (first, last uint64, err error) {
	if first, err = log.FirstIndex(); err == nil {
		last, err = log.LastIndex()
	}
	return first, last, err
}

// Stores holds Raft's log store and stable store. It must be closed with Close.
type Stores struct {
	Log    LogStore
	Stable raft.StableStore

	options Options
	stable  raft.StableStore // Like Stable, but returns all write errors.
	base    *checksumLog     // The layer below the guard.
	guard   *guard           // Guards both Log and Stable.
	tail    allocation
	closers []io.Closer // Closed in reverse order.

	endSegment atomic.Bool // See EndSegment.
	boltFiles  []*boltFile

	listSegments func() (Segments, error) // See Segments.
}

// Options configures Open. All fields except WriteTimeout, Files and BeforeWrite are required.
type Options struct {
	Dir          string // Directory for all files.
	Kind         string // WAL or BoltDB. Cannot change for an existing directory.
	SegmentBytes int    // Disk space is freed in whole segments.
	// WriteTimeout is the time limit for one write. Exceeding it is fatal. 0 means no limit.
	WriteTimeout time.Duration
	// KeepFrom returns the highest index that log compaction may delete, regardless of the range
	// that Raft requests.
	KeepFrom func() uint64
	// Snapshot returns the index of the newest valid snapshot.
	Snapshot func() uint64
	// Applied returns the FSM's applied index.
	Applied func() uint64
	Logger  *slog.Logger
	Metrics *Metrics
	// OnFatal is called with the error after which all writes fail. It must not block.
	OnFatal func(error)

	Files       types.VFS // File system for WAL segments. Defaults to the OS.
	BeforeWrite func()    // Optional hook, called before each write with no lock held.
}

// Open opens or creates the stores in o.Dir. It fails if another process is using the directory.
func Open(o Options) (_ *Stores, err error) {
	if err := durable.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	// Raft acknowledges what it finds here without writing it again, but the previous process may
	// have been killed before its last sync.
	if err := durable.SyncTree(o.Dir); err != nil {
		return nil, err
	}
	s := &Stores{options: o}
	defer func() {
		if err != nil {
			_ = s.Close()
		}
	}()
	stable := filepath.Join(o.Dir, stableFile)
	bolt, err := s.openBoltFile(stable, PartStable, inspectStable)
	if err != nil {
		return nil, err
	}
	summed := checksumStable{bolt, stable}
	if err := checkKind(summed, o.Kind); err != nil {
		return nil, err
	}
	log, err := s.openLog(summed)
	if err != nil {
		return nil, err
	}
	end, err := openEndMarker(filepath.Join(o.Dir, endMarkerFile), o.Applied, o.Logger)
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, end)
	s.base = &checksumLog{LogStore: log, dir: filepath.Join(o.Dir, logName(o.Kind)), end: end}
	s.guard = newGuard(s.base, o)
	s.closers = append(s.closers, s.guard)
	s.Log = newLogCache(s.guard, logCacheEntries, int(memory.MaxLogCacheBytes()))
	s.stable = guardedStable{s.guard, &orderedVotes{StableStore: summed}}
	s.Stable = raftStable{s.stable}
	return s, nil
}

// openBoltFile opens a bbolt file that is closed and erased with s.
func (s *Stores) openBoltFile(path, part string, inspect func(*bbolt.Tx) error) (*boltFile, error) {
	store, err := openBolt(path, part, inspect)
	if err != nil {
		return nil, err
	}
	b := &boltFile{store: store, path: path}
	s.closers, s.boltFiles = append(s.closers, store), append(s.boltFiles, b)
	return b, nil
}

// walFiles returns the file system that raft-wal should use.
func walFiles(files types.VFS, tail *allocation) types.VFS {
	if files == nil {
		files = segmentFiles{fs.New(), tail}
	}
	return files
}

// Has reports whether dir contains a log store of the given kind.
func Has(dir, kind string) bool {
	_, err := os.Stat(filepath.Join(dir, logName(kind)))
	return err == nil
}

// Files returns the paths of the log and its end marker. If vote is true, it also includes the
// stable store.
func Files(dir, kind string, vote bool) []string {
	names := []string{filepath.Join(dir, logName(kind)), filepath.Join(dir, endMarkerFile)}
	if vote {
		names = append(names, filepath.Join(dir, stableFile))
	}
	return names
}

// logName returns the name of the log's file or directory.
func logName(kind string) string {
	if kind == BoltDB {
		return "log.db"
	}
	return "wal"
}

// openLog opens the underlying log store. If its files are corrupt, the error is a
// *CorruptionError.
func (s *Stores) openLog(stable raft.StableStore) (log LogStore, err error) {
	o := s.options
	path := filepath.Join(o.Dir, logName(o.Kind))
	if o.Kind == BoltDB {
		db, err := s.openBoltLog(path)
		if err != nil {
			return nil, err
		}
		s.listSegments = db.listSegments
		return db, nil
	}
	s.listSegments = func() (Segments, error) { return listWALSegments(path) }
	if err := durable.MkdirAll(path, 0o755); err != nil {
		return nil, err
	}
	meta := filepath.Join(path, metadb.FileName)
	durable.Evict(meta)
	if err := checkBolt(meta); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, boltError(meta, PartLog, err)
	}
	files := &keepUnlisted{VFS: walFiles(o.Files, &s.tail)}
	defer files.opened.Store(true)
	err = catchPanic(func() error {
		w, err := wal.Open(path, wal.WithSegmentSize(o.SegmentBytes), wal.WithLogger(logging.New(o.Logger, "raft-wal")),
			wal.WithSegmentFiler(endingFiler{segment.NewFiler(path, files), &s.endSegment, &s.tail}))
		if err != nil {
			return err
		}
		s.closers = append(s.closers, w)
		log, err = newRepairingLog(w, stable, o.Logger, o.Metrics)
		return err
	})
	if err != nil {
		return nil, boltError(path, PartLog, err)
	}
	return log, nil
}

// checkKind rejects a directory that was created with a different log store. The log would appear
// empty, and a node that forgets acknowledged entries violates Raft's safety.
func checkKind(stable raft.StableStore, kind string) error {
	b, err := stable.Get(keyLogStore)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		return stable.Set(keyLogStore, []byte(kind))
	}
	if string(b) != kind {
		return fmt.Errorf("%w: created with %q, opened with %q", ErrOtherKind, b, kind)
	}
	return nil
}

// Term returns Raft's current term, or 0 if none has been persisted.
func (s *Stores) Term() (uint64, error) { return s.stable.GetUint64(keyCurrentTerm) }

// SetTerm sets the current term. It must not be called while Raft is running.
func (s *Stores) SetTerm(term uint64) error { return s.stable.SetUint64(keyCurrentTerm, term) }

// DurableEnd returns the last index that the end marker recorded as durable. A corrupt log may end
// before it.
func (s *Stores) DurableEnd() uint64 {
	index, _ := s.base.end.get()
	return index
}

// PreviousAppliedIndex returns the applied index that the end marker recorded during the previous
// run.
func (s *Stores) PreviousAppliedIndex() uint64 { return s.base.end.wasApplied }

// Written returns the payload bytes written since Open, plus those read while CountReads was on.
func (s *Stores) Written() int64 { return s.guard.bytes.Load() }

// CountReads sets whether entries that are read count toward Written. It is enabled during replay,
// so that replayed entries also count toward the next snapshot.
func (s *Stores) CountReads(on bool) { s.guard.replay.Store(on) }

// MeanBytes estimates the mean size, at least 1, of the entries in the log. ok is false if Written
// has counted none.
func (s *Stores) MeanBytes() (bytes int64, ok bool) { return s.guard.sizes.get() }

// Close stops the guard and then closes the files.
func (s *Stores) Close() error {
	s.tail.closing.Store(true)
	var errs []error
	for _, c := range slices.Backward(s.closers) {
		errs = append(errs, c.Close())
	}
	s.closers = nil
	return errors.Join(errs...)
}

// Read is like Log.GetLog, but a corrupt entry is returned as an error instead of being fatal.
func (s *Stores) Read(i uint64, l *raft.Log) error { return s.base.GetLog(i, l) }
