// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package raftlog is the disk of Raft: the log, and the store of term and vote. It knows nothing of what is in an entry.
//
// Raft counts on what a node has acknowledged, so this package sees to it that nothing is lost or changed without a word. Two
// libraries do the storing, raft-wal or raft-boltdb for the log and raft-boltdb for term and vote. Around them lie, from Raft
// to the disk:
//
//   - logCache, the newest entries in memory, where replication looks for them;
//   - guard, which times each write, and ends the process when one fails or hangs;
//   - sumLog and sumStable, which give each value a checksum, and note where the log ends;
//   - healingLog, a cure for a fault of raft-wal.
//
// OpenVerified reads everything before Raft does. What is damaged is set aside, and the node gets it back from the others.
package raftlog

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

// Kinds of log stores.
const (
	WAL    = "wal"
	BoltDB = "boltdb"
)

// ErrOtherKind: the directory was made with the other kind of log store.
var ErrOtherKind = errors.New("data directory has another kind of log store")

// Keys of ours in the stable store.
var (
	keyLogStore  = []byte("deucalion-log-store") // which kind of log store the directory was made with
	keyHealEntry = []byte("deucalion-heal-entry")
)

const stableFile = "stable.db"

// LogStore is what every layer of the log offers.
type LogStore interface {
	raft.LogStore
	raft.MonotonicLogStore
}

// Bounds are the first and the last index of a log, 0 if it is empty.
func Bounds(log raft.LogStore) (first, last uint64, err error) {
	if first, err = log.FirstIndex(); err == nil {
		last, err = log.LastIndex()
	}
	return first, last, err
}

// Stores are the durable parts of Raft but the snapshots: log and vote. Made by Open, ended by Close.
type Stores struct {
	Log    LogStore
	Stable raft.StableStore

	options Options
	stable  raft.StableStore // as Stable, but an error is returned
	base    *sumLog          // below the guard
	guard   *guard           // what Log and Stable go through
	close   []io.Closer      // the last one first
}

// Options of Open. All fields are required but the last two.
type Options struct {
	Dir          string // holds all files
	Kind         string // WAL or BoltDB, for the life of the directory
	SegmentBytes int    // of the WAL; it gives space back in whole segments
	// WriteTimeout bounds one write. A disk that hangs longer is fatal.
	WriteTimeout time.Duration
	// KeepFrom returns the index after which the log must be kept, whatever Raft wants to remove.
	KeepFrom func() uint64
	// Snapshot returns the index of the newest good snapshot.
	Snapshot func() uint64
	// Applied returns the index that the state machine has reached.
	Applied func() uint64
	Logger  *slog.Logger
	Metrics *Metrics
	// OnFatal is told of an error after which no write is taken any more. It must not block.
	OnFatal func(error)

	Files       types.VFS // of the WAL's segments; nil: the operating system's
	BeforeWrite func()    // runs before each write, with no lock held; nil: nothing does
}

// Open opens or makes the stores below o.Dir. A second process on the directory is refused.
func Open(o Options) (_ *Stores, err error) {
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	s := &Stores{options: o}
	defer func() {
		if err != nil {
			_ = s.Close()
		}
	}()
	stable := filepath.Join(o.Dir, stableFile)
	bolt, err := openBolt(stable, PartStable, inspectStable)
	if err != nil {
		return nil, err
	}
	s.close = append(s.close, bolt)
	summed := sumStable{bolt, stable}
	if err := checkKind(summed, o.Kind); err != nil {
		return nil, err
	}
	log, err := s.openLog(summed)
	if err != nil {
		return nil, err
	}
	end, err := openEnd(filepath.Join(o.Dir, endFile), o.Applied, o.Logger)
	if err != nil {
		return nil, err
	}
	s.close = append(s.close, end)
	s.base = &sumLog{LogStore: log, dir: filepath.Join(o.Dir, logName(o.Kind)), end: end}
	s.guard = newGuard(s.base, o)
	s.close = append(s.close, s.guard)
	s.Log = newLogCache(s.guard, logCacheEntries, logCacheBytes)
	s.stable = guardedStable{s.guard, summed}
	s.Stable = raftStable{s.stable}
	return s, nil
}

// walFiles are the files that raft-wal writes to.
func walFiles(files types.VFS) types.VFS {
	if files == nil {
		files = segmentFiles{fs.New()}
	}
	if plant.SkipLogFsync {
		files = plant.Unsynced{VFS: files}
	}
	return files
}

// Has tells whether dir has a log of that kind.
func Has(dir, kind string) bool {
	_, err := os.Stat(filepath.Join(dir, logName(kind)))
	return err == nil
}

// Files are the names of the log and what belongs to it, and with vote also those of term and vote.
func Files(dir, kind string, vote bool) []string {
	names := []string{filepath.Join(dir, logName(kind)), filepath.Join(dir, endFile)}
	if vote {
		names = append(names, filepath.Join(dir, stableFile))
	}
	return names
}

// logName is the log's file or directory.
func logName(kind string) string {
	if kind == BoltDB {
		return "log.db"
	}
	return "wal"
}

// openLog opens the log store itself. The error is a *Damage if what is on the disk is to blame.
func (s *Stores) openLog(stable raft.StableStore) (log LogStore, err error) {
	o := s.options
	path := filepath.Join(o.Dir, logName(o.Kind))
	if o.Kind == BoltDB {
		db, err := openBolt(path, PartLog, nil)
		if err != nil {
			return nil, err
		}
		s.close = append(s.close, db)
		return boltLog{db}, nil
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return nil, err
	}
	meta := filepath.Join(path, metadb.FileName)
	if err := checkBolt(meta); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, boltError(meta, PartLog, err)
	}
	err = recovered(func() error {
		w, err := wal.Open(path, wal.WithSegmentSize(o.SegmentBytes), wal.WithLogger(liblog.New(o.Logger, "raft-wal")),
			wal.WithSegmentFiler(segment.NewFiler(path, walFiles(o.Files))))
		if err != nil {
			return err
		}
		s.close = append(s.close, w)
		log, err = newHealingLog(w, stable, o.Logger, o.Metrics)
		return err
	})
	if err != nil {
		return nil, boltError(path, PartLog, err)
	}
	return log, nil
}

// checkKind refuses a directory that was made with another log store: its log would look empty, and a node that
// has forgotten what it acknowledged breaks Raft.
func checkKind(stable raft.StableStore, kind string) error {
	b, err := stable.Get(keyLogStore)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		return stable.Set(keyLogStore, []byte(kind))
	}
	if string(b) != kind {
		return fmt.Errorf("%w: made with %q, opened with %q", ErrOtherKind, b, kind)
	}
	return nil
}

// Term is Raft's current term, 0 if there was none yet.
func (s *Stores) Term() (uint64, error) { return s.stable.GetUint64(keyCurrentTerm) }

// SetTerm changes the term of a node whose Raft does not run.
func (s *Stores) SetTerm(term uint64) error { return s.stable.SetUint64(keyCurrentTerm, term) }

// DurableEnd is the last entry that was ever durable, as far as the log's end was noted. The log may end before it if it is
// damaged.
func (s *Stores) DurableEnd() uint64 {
	index, _ := s.base.end.get()
	return index
}

// WasApplied is how far the state machine had come when the log was last in use, as far as that was noted.
func (s *Stores) WasApplied() uint64 { return s.base.end.wasApplied }

// Written is how many bytes of entries were written since Open, and read while CountReads was on.
func (s *Stores) Written() int64 { return s.guard.bytes.Load() }

// CountReads makes entries that are read count as written: those that are replayed are to be replaced by a snapshot, too.
func (s *Stores) CountReads(on bool) { s.guard.replay.Store(on) }

// MeanBytes is the mean size of the entries in Written, at least 1; ok is false if there was none.
func (s *Stores) MeanBytes() (bytes int64, ok bool) {
	n := s.guard.entries.Load()
	return max(s.guard.bytes.Load()/max(n, 1), 1), n > 0
}

// Close stops the guard, then closes the files.
func (s *Stores) Close() error {
	var errs []error
	for _, c := range slices.Backward(s.close) {
		errs = append(errs, c.Close())
	}
	s.close = nil
	return errors.Join(errs...)
}

// boltLog is the bbolt log store. It could hold gaps, yet says that it cannot: then Raft empties the log when a
// leader's snapshot is installed, as with the WAL, and no start after that finds a hole behind an older snapshot.
type boltLog struct{ *raftboltdb.BoltStore }

func (boltLog) IsMonotonic() bool { return true }

// Read is Log.GetLog for who goes on after an entry that is damaged: to Log that is the end of the process.
func (s *Stores) Read(i uint64, l *raft.Log) error { return s.base.GetLog(i, l) }
