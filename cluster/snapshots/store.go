// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package snapshots keeps Raft's snapshots, and brings a node up to date by one that another node has.
//
// A snapshot is a directory of files that the state machine has hard-linked there, so making one costs no copying, and it is
// published by a rename. Store is the raft.SnapshotStore.
//
// A node that is too far behind for the log is offered the leader's snapshot, which is a list of files and no data. Its Fetcher
// gets the files that are not on this disk, and puts them together with its own ones. Then the next offer is taken by a rename.
package snapshots

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	retainSnapshots = 2
	retainDamaged   = 2
)

// Store is a raft.SnapshotStore of directories:
//
//	<term>-<index>-<msec>/meta.json   Raft's meta data, a checksum
//	<term>-<index>-<msec>/data/       what fsm.Snapshot.Persist made: hard links, mostly
//	<...>.tmp                         not finished or half removed; deleted when the store is opened
//	<...>.damaged                     set aside when the store was opened
//	incoming/                         what is being fetched from another node, see Fetcher
//
// Two are retained. A snapshot that is being read stays until its last reader is closed. Goroutine-safe.
type Store struct {
	dir    string
	logger *slog.Logger

	// These are set before Raft starts.
	node string      // this node's id, for offers
	note func(error) // hears why a snapshot could not be finished; nil: nobody
	take receiveFunc // what becomes of offers

	dropAfter uint64 // see DropAfter

	mu       sync.Mutex // protects the following, and the names in dir
	damaged  uint64     // see Damaged
	retained []*kept    // good and finished ones, newest first
}

// kept is one of a Store. Its JSON is meta.json. What the FSM's files are, and their checksums, is in the FSM's manifest.
type kept struct {
	Raft raft.SnapshotMeta `json:"raft"`

	pins int // open readers and others that need the files; protected by Store.mu
}

const (
	metaName = "meta.json"
	dataName = "data"
)

// receiveFunc moves the files of an offered snapshot into dst, an empty directory; or it returns ErrFetching, or
// errInstalled.
type receiveFunc func(o *offer, dst string) error

// Attach tells the store whose it is, and who hears why a snapshot could not be finished; nil: nobody. Called before Raft starts.
func (s *Store) Attach(node string, note func(error)) { s.node, s.note = node, note }

// verifyAllName is a file in the data directory. While it is there the next Open reads every byte.
const verifyAllName = "verify-all"

// VerifyAll asks the next Open of the data directory dir to read every byte.
func VerifyAll(dir string) error {
	f, err := os.Create(filepath.Join(dir, verifyAllName))
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	return durable.SyncDir(dir)
}

// dropAfterName is a file in the data directory with an index. The next Open drops the snapshots after it.
const dropAfterName = "drop-after"

// DropAfter asks the next Open of the data directory dir to drop all snapshots after an index, because they are of another log than the
// cluster's. The log must be set aside then, too, see OtherLog.
func DropAfter(dir string, index uint64) error {
	return durable.ReplaceFile(filepath.Join(dir, dropAfterName), strconv.AppendUint(nil, index, 10))
}

// OtherLog tells whether DropAfter has led to this start.
func (s *Store) OtherLog() bool { return s.dropAfter != math.MaxUint64 }

// LogReplaced is called when no trace of the other log is left.
func (s *Store) LogReplaced() error {
	dir := filepath.Dir(s.dir)
	if err := os.Remove(filepath.Join(dir, dropAfterName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDir(dir)
}

// readDropAfter returns math.MaxUint64 without such a file.
func readDropAfter(dir string) (uint64, error) {
	b, err := os.ReadFile(filepath.Join(dir, dropAfterName))
	if errors.Is(err, os.ErrNotExist) {
		return math.MaxUint64, nil
	}
	if err != nil {
		return 0, err
	}
	index, _ := strconv.ParseUint(string(b), 10, 64) // 0: all of them
	return index, nil
}

// Open opens <dir>/snapshots-raft, dir being the data directory, and makes it if need be. Snapshots that are
// damaged (meta.json, snapshot.Verifier) are renamed to *.damaged with an error in the log, and the one before is
// used; raftlog refuses the directory if the log does not reach back to it. One that cannot be read is an error, and stays as
// it is. All bytes are verified if <dir>/verify-all exists, which is then removed; otherwise chunk segments by their sizes
// only.
func Open(dir string, logger *slog.Logger) (_ *Store, err error) {
	defer func() { err = durable.Explain(err, dir) }()
	mark := filepath.Join(dir, verifyAllName)
	_, err = os.Stat(mark)
	full := err == nil
	s, err := open(dir, logger, snapshot.Verifier(full))
	if err != nil || !full {
		return s, err
	}
	if err := os.Remove(mark); err != nil {
		return nil, err
	}
	return s, durable.SyncDir(dir)
}

func open(dir string, logger *slog.Logger, verify func(dir string) error) (*Store, error) {
	s := &Store{dir: filepath.Join(dir, "snapshots-raft"), logger: logger}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return nil, err
	}
	es, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	if s.dropAfter, err = readDropAfter(dir); err != nil {
		return nil, err
	}
	var aside []string
	for _, e := range es {
		name := e.Name()
		switch {
		case name == incomingName: // survives restarts, the fetcher looks after it
			err = s.roomToOpen()
		case strings.HasSuffix(name, durable.TmpSuffix):
			err = os.RemoveAll(filepath.Join(s.dir, name))
		case indexOf(name) > s.dropAfter:
			logger.Warn("Removing a Raft snapshot that is of another log than the cluster's", "snapshot", name)
			err = os.RemoveAll(filepath.Join(s.dir, name))
		case strings.HasSuffix(name, durable.DamagedSuffix):
			aside = append(aside, name)
		case e.IsDir():
			err = s.load(name, verify)
		}
		if err != nil {
			return nil, err
		}
	}
	s.sortLocked()
	if err := s.dropDamaged(aside); err != nil {
		return nil, err
	}
	return s, durable.SyncDir(s.dir)
}

// load takes the snapshot name in, or sets it aside.
func (s *Store) load(name string, verify func(string) error) error {
	dir := filepath.Join(s.dir, name)
	x := &kept{}
	line, err := durable.ReadLine(filepath.Join(dir, metaName))
	if err == nil {
		err = json.Unmarshal(line, x)
	}
	if err == nil && x.Raft.ID != name {
		err = fmt.Errorf("%s names snapshot %q", metaName, x.Raft.ID)
	}
	if err == nil {
		err = verify(filepath.Join(dir, dataName))
	}
	if err == nil {
		s.retained = append(s.retained, x)
		return nil
	}
	return s.setAside(name, err)
}

// setAside renames a snapshot to *.damaged, unless why says nothing about it: it is of a newer version, or the system refused
// something. Then it returns why.
func (s *Store) setAside(name string, why error) error {
	dir := filepath.Join(s.dir, name)
	if errors.Is(why, entry.ErrNewer) || durable.Refused(why) {
		return fmt.Errorf("snapshot %s: %w", dir, why)
	}
	s.damaged = max(s.damaged, indexOf(name))
	s.logger.Error("Set aside a damaged Raft snapshot, the one before it is used", "snapshot", dir+durable.DamagedSuffix, "err", why)
	if err := os.Rename(dir, dir+durable.DamagedSuffix); err != nil {
		return err
	}
	return durable.SyncDir(s.dir)
}

// Restore gives f, which is empty, the state of the newest snapshot that it can take. One that it cannot take though its
// checksums are right is set aside like a damaged one, and the one before is tried; without any, f stays empty. Before
// Start. The error is one that says nothing about the snapshot, see setAside.
func (s *Store) Restore(f *fsm.FSM) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; len(s.retained) > 0; s.retained = s.retained[1:] {
		id := s.retained[0].Raft.ID
		err := f.Restore(s.dataDir(id))
		if err == nil {
			return nil
		}
		if err := s.setAside(id, err); err != nil {
			return err
		}
	}
	return nil
}

// dropDamaged keeps those set aside from filling the disk: they hold on to blocks that are long gone.
func (s *Store) dropDamaged(names []string) error {
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(indexOf(a), indexOf(b)) }) // not by letters: 9 before 10
	for len(names) > retainDamaged {
		s.logger.Warn("Removing an old damaged Raft snapshot", "snapshot", names[0])
		if err := os.RemoveAll(filepath.Join(s.dir, names[0])); err != nil {
			return err
		}
		names = names[1:]
	}
	return nil
}

// sortLocked puts the newest first.
func (s *Store) sortLocked() {
	slices.SortFunc(s.retained, func(x, y *kept) int {
		a, b := x.Raft, y.Raft
		return cmp.Or(cmp.Compare(b.Index, a.Index), cmp.Compare(b.Term, a.Term), cmp.Compare(b.ID, a.ID))
	})
}

// Damaged is the highest index of a snapshot that was set aside when the store was opened, 0 if there was none.
func (s *Store) Damaged() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged
}

// Path is the directory of the store.
func (s *Store) Path() string { return s.dir }

func (s *Store) dataDir(id string) string { return filepath.Join(s.dir, id, dataName) }

// newest is the newest good snapshot, the zero value when there is none.
func (s *Store) newest() (m raft.SnapshotMeta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.retained) > 0 {
		m = s.retained[0].Raft
	}
	return m
}

// NewestID is "" when there is no snapshot.
func (s *Store) NewestID() string { return s.newest().ID }

// Newest returns index and term of the newest snapshot, 0 when there is none.
func (s *Store) Newest() (index, term uint64) {
	m := s.newest()
	return m.Index, m.Term
}

// NewestTime is when the newest snapshot was begun, by its name.
func (s *Store) NewestTime() time.Time {
	id, ok := parseSnapshotID(s.NewestID())
	if !ok {
		return time.Time{}
	}
	return time.UnixMilli(id.msec)
}

// Configuration is that of the newest snapshot.
func (s *Store) Configuration() (c raft.Configuration, ok bool) {
	m := s.newest()
	return m.Configuration, m.ID != ""
}

// Latest returns the data directory of the newest snapshot. ok is false when there is none. The
// directory stays at least until the next snapshot but one has been made.
func (s *Store) Latest() (dir string, ok bool) {
	id := s.NewestID()
	if id == "" {
		return "", false
	}
	return s.dataDir(id), true
}

// Oldest returns the index of the oldest retained snapshot, 0 while fewer than two are there.
func (s *Store) Oldest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.retained) < retainSnapshots {
		return 0
	}
	return s.retained[retainSnapshots-1].Raft.Index
}

func (s *Store) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*raft.SnapshotMeta, 0, len(s.retained))
	for _, x := range s.retained {
		m := x.Raft
		out = append(out, &m)
	}
	return out, nil
}

// find returns the id of a snapshot of that index and term, "" when there is none.
func (s *Store) find(index, term uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.retained {
		if x.Raft.Index == index && x.Raft.Term == term {
			return x.Raft.ID
		}
	}
	return ""
}

// publish takes in what a sink has finished and reaps what is too much. The snapshot is durable when it returns.
func (s *Store) publish(x *kept, tmp string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	fault.Point(fault.SnapshotBeforeName)
	if err := os.Rename(tmp, filepath.Join(s.dir, x.Raft.ID)); err != nil {
		return err
	}
	if err := durable.SyncDir(s.dir); err != nil {
		return err
	}
	fault.Point(fault.SnapshotAfterName)
	s.retained = append(s.retained, x)
	s.sortLocked()
	for len(s.retained) > retainSnapshots {
		old := s.retained[len(s.retained)-1]
		s.retained = s.retained[:len(s.retained)-1]
		if old.pins > 0 {
			continue // the last reader removes it
		}
		if err := s.removeLocked(old.Raft.ID); err != nil { // the new one is good all the same
			s.logger.Error("Cannot remove an old Raft snapshot", "err", err)
		}
	}
	return nil
}
