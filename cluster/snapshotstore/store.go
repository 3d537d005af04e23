// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package snapshotstore stores Raft snapshots and implements snapshot catch-up for lagging
// followers.
//
// A snapshot is a directory of hard links to the FSM's files, so taking one copies no data. It is
// published with a rename. Store implements raft.SnapshotStore.
//
// A follower that is too far behind to replicate from the log receives an offer, which lists the
// files of the leader's snapshot but contains no data. The follower's Fetcher downloads the files
// that it lacks and combines them with local ones. The leader's next InstallSnapshot then completes
// with a rename.
//
// The package also keeps the files of an earlier process until they are replaced (leftover.go), and
// deletes an outdated state that leaves no space for a catch-up (rebuild*.go).
package snapshotstore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
)

const retainSnapshots = 2

// Store is a raft.SnapshotStore that keeps each snapshot in a directory:
//
//	<term>-<index>-<msec>/meta.json   Raft's metadata and a checksum
//	<term>-<index>-<msec>/data/       output of fsm.Snapshot.Persist, mostly hard links
//	<...>.tmp                         incomplete or partly deleted; see leftover.go
//	<...>.damaged                     corrupt; quarantined at startup, and deleted by package disk
//	incoming/                         downloads from other nodes; see Fetcher
//
// It retains two snapshots. An open snapshot is not deleted until its last reader is closed. Safe
// for concurrent use.
type Store struct {
	dir    string
	logger *slog.Logger

	// These fields are set before Raft starts.
	node    string      // Local node ID, included in offers.
	onError func(error) // Called when a snapshot cannot be completed. May be nil.
	onOffer receiveFunc // Handles offers from the leader.

	dropAfter uint64            // See DropAfter.
	suspects  snapshot.Suspects // See VerifyBlocks.
	failures  chan string       // See Failures.

	mu           sync.Mutex        // Protects the fields below and the entries of dir.
	corruptIndex uint64            // See CorruptIndex.
	noFallback   bool              // See DropOlder.
	retained     []*storedSnapshot // Complete, valid snapshots, newest first.
	offered      *storedSnapshot   // The snapshot that Raft has opened last. May be nil.
}

// storedSnapshot is a snapshot in a Store. Its JSON encoding is meta.json. The FSM's files and
// their checksums are listed in the FSM's manifest.
type storedSnapshot struct {
	Raft raft.SnapshotMeta `json:"raft"`

	manifest snapshot.Manifest
	pins     int  // Number of users of the files. Protected by Store.mu.
	leased   bool // Whether another node is fetching the files. Protected by Store.mu.
}

const (
	metaName = "meta.json"
	dataName = "data"
)

// receiveFunc moves the files of an offered snapshot into the empty directory dst, or returns
// ErrFetching or errInstalled.
type receiveFunc func(o *offer, dst string) error

// Attach sets the local node ID and an optional callback for snapshots that cannot be completed. It
// must be called before Raft starts.
func (s *Store) Attach(node string, onError func(error)) { s.node, s.onError = node, onError }

// Open opens or creates the store in <dir>/snapshots-raft, where dir is the data directory. As the
// first step of a startup, it also deletes the state of a node that has exited for a rebuild.
//
// A snapshot with a corrupt meta.json, or one that fails verification, is logged and renamed
// to *.damaged, and the previous snapshot is used. Package raftlog then checks that the log reaches
// back to that snapshot. A snapshot that cannot be read because of an OS error makes Open fail and
// is left in place.
//
// Indexes and chunk segments are checked only by size, unless <dir>/verify-all asks for more. That
// marker is then removed. See QuarantineUnchecked for the other marker.
func Open(dir string, logger *slog.Logger) (*Store, error) {
	return OpenContext(context.Background(), dir, logger)
}

// OpenContext is like Open, and reports its progress to ctx. It cannot be canceled.
func OpenContext(ctx context.Context, dir string, logger *slog.Logger) (_ *Store, err error) {
	ctx = context.WithoutCancel(ctx) // An interrupted verification would look like corruption.
	defer func() { err = durable.WithAdvice(err, dir) }()
	if err := rebuild(dir, logger); err != nil {
		return nil, err
	}
	marked, differs := hasMarker(dir, verifyAllName), hasMarker(dir, differsName)
	var suspects snapshot.Suspects
	if marked {
		suspects = readSuspects(filepath.Join(dir, verifyAllName))
	}
	verify := suspects.Verifier(ctx)
	if differs {
		verify = rejectingUnchecked(verify)
	}
	s, err := open(dir, logger, suspects, verify)
	if err == nil && marked {
		err = s.distrustLinks(ctx)
	}
	if err == nil && marked {
		err = durable.Remove(filepath.Join(dir, verifyAllName))
	}
	if err == nil && differs {
		err = durable.Remove(filepath.Join(dir, differsName))
	}
	return s, err
}

func open(dir string, logger *slog.Logger, suspects snapshot.Suspects, verify func(dir string) error) (*Store, error) {
	s := &Store{dir: filepath.Join(dir, "snapshots-raft"), logger: logger, suspects: suspects, failures: make(chan string, maxLostBlocks)}
	// Snapshots hold the secrets of a pushed configuration.
	if err := durable.MkdirPrivate(s.dir); err != nil {
		return nil, err
	}
	es, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	if s.dropAfter, err = readDropAfter(dir); err != nil {
		return nil, err
	}
	var quarantined []string
	for _, e := range es {
		name := e.Name()
		switch {
		case name == incomingName: // Downloads survive restarts and are managed by the Fetcher.
			err = s.ensureSpaceToOpen()
		case strings.HasSuffix(name, durable.TmpSuffix): // See setAside.
		case indexOf(name) > s.dropAfter:
			logger.Warn("Removing Raft snapshot that has diverged from the cluster's log", "snapshot", name)
			err = durable.Rename(filepath.Join(s.dir, name), filepath.Join(s.dir, name+DivergedSuffix))
		case strings.HasSuffix(name, durable.CorruptSuffix):
			quarantined = append(quarantined, name)
		case e.IsDir():
			err = s.load(name, verify)
		}
		if err != nil {
			return nil, err
		}
	}
	s.sortLocked()
	newest, _ := s.Newest()
	for _, name := range quarantined {
		if index := indexOf(name); index > newest {
			s.corruptIndex = max(s.corruptIndex, index)
		}
	}
	if err := setAside(dir); err != nil {
		return nil, err
	}
	return s, durable.SyncDir(s.dir)
}

// load verifies the named snapshot and either adds it to the store or quarantines it.
func (s *Store) load(name string, verify func(string) error) error {
	dir := filepath.Join(s.dir, name)
	x := &storedSnapshot{}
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
		x.manifest, err = snapshot.ReadManifest(filepath.Join(dir, dataName))
	}
	if err == nil {
		s.retained = append(s.retained, x)
		// The log will be truncated on the strength of this snapshot, but it may not be synced,
		// such as after an operator's cp.
		return durable.SyncTree(dir)
	}
	return s.quarantine(name, err)
}

// quarantine renames a snapshot to *.damaged. If why does not indicate corruption, because it is an
// OS error or the snapshot is from a newer version, quarantine returns why instead.
func (s *Store) quarantine(name string, why error) error {
	dir := filepath.Join(s.dir, name)
	if errors.Is(why, entry.ErrNewer) || durable.IsSystemError(why) {
		return fmt.Errorf("snapshot %s: %w", dir, why)
	}
	s.corruptIndex = max(s.corruptIndex, indexOf(name))
	s.logger.Error("Quarantined corrupt Raft snapshot; the node starts from its other snapshot, if it has one",
		"snapshot", dir+durable.CorruptSuffix, "err", why)
	if err := writeSuspects(filepath.Join(dir, suspectsName), s.suspects); err != nil {
		s.logger.Warn("Failed to record the suspect blocks of a corrupt Raft snapshot; the repair reads all blocks", "err", err)
	}
	return durable.Rename(dir, dir+durable.CorruptSuffix)
}

// Restore restores the empty FSM f from the newest usable snapshot. A snapshot that fails to
// restore despite valid checksums is quarantined, and the previous one is tried. If none is left, f
// stays empty. Restore returns only errors that do not indicate corruption. It must be called
// before Raft starts.
func (s *Store) Restore(f *fsm.FSM) error { return s.RestoreContext(context.Background(), f) }

// RestoreContext is like Restore, and reports its progress to ctx. It cannot be canceled.
func (s *Store) RestoreContext(ctx context.Context, f *fsm.FSM) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; len(s.retained) > 0; s.retained = s.retained[1:] {
		id := s.retained[0].Raft.ID
		err := f.RestoreContext(ctx, s.dataDir(id))
		if err == nil {
			return nil
		}
		if err := s.quarantine(id, err); err != nil {
			return err
		}
	}
	return nil
}

// sortLocked sorts the retained snapshots, newest first.
func (s *Store) sortLocked() {
	slices.SortFunc(s.retained, func(x, y *storedSnapshot) int {
		a, b := x.Raft, y.Raft
		return cmp.Or(cmp.Compare(b.Index, a.Index), cmp.Compare(b.Term, a.Term), cmp.Compare(b.ID, a.ID))
	})
}

// CorruptIndex returns the highest index of any snapshot that was quarantined at startup, or 0.
// A snapshot from an earlier startup counts too, unless a valid one had superseded it.
func (s *Store) CorruptIndex() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.corruptIndex
}

// Path returns the directory of the store.
func (s *Store) Path() string { return s.dir }

func (s *Store) dataDir(id string) string { return filepath.Join(s.dir, id, dataName) }

// newest returns the metadata of the newest snapshot, or the zero value if there is none.
func (s *Store) newest() (m raft.SnapshotMeta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.retained) > 0 {
		m = s.retained[0].Raft
	}
	return m
}

// NewestID returns the ID of the newest snapshot, or "" if there is none.
func (s *Store) NewestID() string { return s.newest().ID }

// Newest returns the index and term of the newest snapshot, or zeros if there is none.
func (s *Store) Newest() (index, term uint64) {
	m := s.newest()
	return m.Index, m.Term
}

// NewestTime returns the creation time encoded in the newest snapshot's ID, or the zero time.
func (s *Store) NewestTime() time.Time {
	id, ok := parseSnapshotID(s.NewestID())
	if !ok {
		return time.Time{}
	}
	return time.UnixMilli(id.msec)
}

// Configuration returns the Raft configuration in the newest snapshot. ok is false if there is
// none.
func (s *Store) Configuration() (c raft.Configuration, ok bool) {
	m := s.newest()
	return m.Configuration, m.ID != ""
}

// Latest returns the data directory of the newest snapshot. ok is false if there is none. The
// directory exists at least until two more snapshots have been taken.
func (s *Store) Latest() (dir string, ok bool) {
	id := s.NewestID()
	if id == "" {
		return "", false
	}
	return s.dataDir(id), true
}

// Oldest returns the index of the oldest retained snapshot, or 0 if there are fewer than two,
// because the fallback is then to replay the whole log. See DropOlder for the exception.
func (s *Store) Oldest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.noFallback && len(s.retained) == 1 {
		return s.retained[0].Raft.Index
	}
	if len(s.retained) < retainSnapshots {
		return 0
	}
	return s.retained[retainSnapshots-1].Raft.Index
}

// List implements raft.SnapshotStore. It returns the snapshots newest first.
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

// find returns the ID of the snapshot with the given index and term, or "" if there is none.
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

// publish renames a finished snapshot into place and reaps old ones. The snapshot is durable when
// publish returns.
func (s *Store) publish(x *storedSnapshot, tmp string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	failpoint.Point(failpoint.SnapshotBeforeRename)
	if err := durable.Rename(tmp, filepath.Join(s.dir, x.Raft.ID)); err != nil {
		return err
	}
	failpoint.Point(failpoint.SnapshotAfterRename)
	s.retained = append(s.retained, x)
	s.sortLocked()
	if err := s.reapLocked(retainSnapshots); err != nil { // This does not affect the new snapshot.
		s.logger.Error("Failed to remove old Raft snapshot", "err", err)
	}
	return nil
}
