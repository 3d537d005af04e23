// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Known is what a node knows of its state besides log and vote.
type Known struct {
	// Snapshot and SnapshotTerm are those of the newest good snapshot, 0 if there is none. Damaged is the highest index of one
	// that cannot be used.
	Snapshot, SnapshotTerm, Damaged uint64
	// New: this node had no id yet. TermLost: it does not know its term, and will take what it is told.
	New, TermLost bool
	// OtherLog: what is there is of another log than the cluster's.
	OtherLog bool
}

// verify holds log, mark, snapshots and vote against each other.
func (s *Stores) verify(k Known) error {
	if err := s.forgetHalfBootstrap(k); err != nil {
		return err
	}
	lastTerm, err := verifyLog(s.base, k.Snapshot, s.options.Logger)
	if err != nil {
		return err
	}
	if err := s.verifyStart(k); err != nil {
		return err
	}
	return s.verifyTerm(max(lastTerm, k.SnapshotTerm), k.TermLost)
}

// forgetHalfBootstrap undoes a bootstrap that died between its two writes, term 1 and the first entry. The node has
// neither voted nor acknowledged anything, but Raft would take it for one with state, and it would wait for ever.
func (s *Stores) forgetHalfBootstrap(k Known) error {
	last, err := s.Log.LastIndex()
	if err != nil || last > 0 || k.Snapshot > 0 {
		return err
	}
	term, err := s.Term()
	if err != nil || term != 1 {
		return err
	}
	if vote, err := s.stable.GetUint64(keyLastVoteTerm); err != nil || vote > 0 {
		return err
	}
	return s.SetTerm(0)
}

// verifyStart holds the bounds of the log against the snapshots. Raft would panic on a hole, and a node that has silently
// forgotten entries which it acknowledged can lose them for the whole cluster.
func (s *Stores) verifyStart(k Known) error {
	first, last, err := Bounds(s.Log)
	if err != nil {
		return err
	}
	const advice = "empty the data directory and let this node join again under its id"
	damaged := func(format string, args ...any) error {
		return &Damage{PartLog, s.base.dir, fmt.Errorf(format+"; "+advice, args...)}
	}
	switch {
	case k.Damaged > k.Snapshot && last < k.Damaged:
		return damaged("the snapshot at index %d is damaged and the log ends at %d", k.Damaged, last)
	case last == 0:
		return nil
	case last < k.Snapshot:
		// A leader's snapshot was installed and the process died before the log that it replaces was emptied.
		// Appending after the snapshot would leave a hole, which the log store refuses.
		s.options.Logger.Info("Emptying the Raft log, an installed snapshot replaces it", "log_last", last, "snapshot", k.Snapshot)
		return s.Log.DeleteRange(first, last)
	case first > k.Snapshot+1:
		return damaged("the newest good snapshot is at index %d, the log begins at %d", k.Snapshot, first)
	}
	return nil
}

// verifyTerm: a node never holds an entry of a later term than its own. One that has lost its term takes at least that.
func (s *Stores) verifyTerm(least uint64, lost bool) error {
	term, err := s.Term()
	switch {
	case err != nil || term >= least:
		return err
	case term == 0 && lost:
		return s.SetTerm(least)
	}
	return &Damage{PartStable, filepath.Join(s.options.Dir, stableFile), fmt.Errorf("term %d, while there are entries of term %d", term, least)}
}

// verifyLog reads what Raft is about to read: the log must reach the mark of its end, and the last entry and all after the newest
// good snapshot must be what was written. Damage before that is found when somebody asks for it, see guard.GetLog. It returns the
// term of the last entry.
func verifyLog(s *sumLog, snap uint64, logger *slog.Logger) (lastTerm uint64, err error) {
	first, last, err := Bounds(s)
	if err != nil {
		return 0, err
	}
	mark, markTerm := s.end.get()
	if mark > max(last, snap) {
		return 0, &Damage{PartLog, s.dir, fmt.Errorf("ends at %d, and entry %d was durable", last, mark)}
	}
	for i := max(first, min(snap+1, last)); i <= last && last > 0; i++ {
		var l raft.Log
		err := s.GetLog(i, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = fmt.Errorf("entry %d is missing, the log begins at %d and ends at %d", i, first, last)
		}
		if err == nil && i == mark && l.Term != markTerm {
			err = fmt.Errorf("entry %d is of term %d, one of term %d was durable", i, l.Term, markTerm)
		}
		switch {
		case err == nil:
			lastTerm = l.Term
		case errors.Is(err, entry.ErrNewer), durable.Refused(err):
			return 0, err // nothing is wrong with it, as far as is known
		case i > snap:
			return 0, &Damage{PartLog, s.dir, err}
		default:
			logger.Warn("The last entry of the Raft log is damaged; a snapshot replaces the log", "log", s.dir, "err", err)
			return 0, s.DeleteRange(first, last)
		}
	}
	return lastTerm, nil
}

// Parts that are set aside each by itself.
const (
	PartLog    = "log"
	PartStable = "stable" // term and vote
)

// Damage is what is wrong with a part. It wraps durable.ErrDamaged.
type Damage struct {
	Part string
	File string
	Err  error
}

func (d *Damage) Error() string { return fmt.Sprintf("%v: %s: %v", durable.ErrDamaged, d.File, d.Err) }

// Unwrap lets errors.Is find both.
func (d *Damage) Unwrap() []error { return []error{durable.ErrDamaged, d.Err} }

const (
	// maxHeals bounds the attempts of one start: each part once, and once more.
	maxHeals = 3
	// keptAside is how many of what was set aside stay.
	keptAside = 2
)

// OpenVerified is Open, and verifies all that is there. A damaged part is set aside and begins anew, if lose agrees: then this
// node has forgotten what it promised to the others, and lose has noted that durably.
func OpenVerified(o Options, k Known, lose func(*Damage) error) (*Stores, error) {
	_, err := os.Stat(filepath.Join(o.Dir, stableFile))
	if k.New && k.Snapshot > 0 && errors.Is(err, os.ErrNotExist) {
		if err := o.setAside(&Damage{PartLog, o.Dir, errors.New("is gone, while there is a snapshot")}, lose); err != nil {
			return nil, err
		}
		k.TermLost = true
	}
	if k.OtherLog {
		if err := o.setAside(&Damage{PartLog, o.Dir, errors.New("it is of another log than the cluster's")}, lose); err != nil {
			return nil, err
		}
	}
	for attempt := 1; ; attempt++ {
		s, err := Open(o)
		if err == nil {
			if err = s.verify(k); err == nil {
				return s, nil
			}
			err = errors.Join(err, s.Close())
		}
		var d *Damage
		if !errors.As(err, &d) || attempt == maxHeals {
			return nil, err
		}
		if err := o.setAside(d, lose); err != nil {
			return nil, err
		}
		k.TermLost = true
	}
}

// setAside renames d's part. The order matters: this node forgets its vote before it forgets the entries.
func (o Options) setAside(d *Damage, lose func(*Damage) error) error {
	names := []string{stableFile}
	if d.Part == PartLog {
		names = []string{logName(o.Kind), endFile}
	}
	for _, name := range names {
		if err := readable(filepath.Join(o.Dir, name)); err != nil {
			return fmt.Errorf("%w; so it is not known whether this is damage: %v", err, d.Err)
		}
	}
	if err := lose(d); err != nil {
		return err
	}
	suffix := fmt.Sprintf("%s-%d", durable.DamagedSuffix, time.Now().UnixMilli())
	for _, name := range names {
		path := filepath.Join(o.Dir, name)
		err := os.Rename(path, path+suffix)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if err := dropAside(path); err != nil {
			return err
		}
	}
	o.Logger.Error("Set aside a damaged part of the Raft state; this node gets it back from the others and has no vote until then",
		"file", d.File, "err", d.Err, "kept_as", filepath.Join(o.Dir, names[0])+suffix)
	return durable.SyncDir(o.Dir)
}

// dropAside keeps the newest of what was set aside for path.
func dropAside(path string) error {
	old, err := filepath.Glob(path + durable.DamagedSuffix + "-*")
	if err != nil {
		return err
	}
	slices.Sort(old) // by time: the numbers have 13 digits until the year 2286
	for _, name := range old[:max(0, len(old)-keptAside)] {
		if err := os.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}

// readable reads a file, or all files of a directory, to the end. The stores tell by text, or by a panic, of much that they
// meet in a file; this tells whether the system lets them read it. A file that is missing is no error.
func readable(path string) error {
	return filepath.WalkDir(path, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var f *os.File
			if f, err = os.Open(p); err == nil {
				_, err = io.Copy(io.Discard, f)
				err = errors.Join(err, f.Close())
			}
		}
		if durable.Refused(err) {
			return err
		}
		return nil
	})
}
