// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// logCopy is a copy of a Raft log. The original is never opened, because a log store deletes and
// truncates the files that it takes for incomplete.
type logCopy struct {
	dir         string
	stores      *raftlog.Stores // Nil if the log cannot be opened.
	segments    *raftlog.Stores // May be nil; see addSegments.
	first, last uint64
}

func (l logCopy) close() (err error) {
	for _, s := range []*raftlog.Stores{l.stores, l.segments} {
		if s != nil {
			err = errors.Join(err, s.Close())
		}
	}
	return err
}

func (l logCopy) read(index uint64, e *raft.Log) error {
	err := raft.ErrLogNotFound
	for _, s := range []*raftlog.Stores{l.stores, l.segments} {
		if s != nil && isLoss(err) {
			*e = raft.Log{}
			err = s.Read(index, e)
		}
	}
	return err
}

// term returns the term of an entry, or 0 if it is unreadable.
func (l logCopy) term(index uint64) uint64 {
	var e raft.Log
	if l.read(index, &e) != nil {
		return 0
	}
	return e.Term
}

// each calls visit for the entries in [from, to], and gap for each run of unreadable ones.
func (l logCopy) each(from, to uint64, visit func(*raft.Log) error, gap func(first, last uint64) error) error {
	next := from
	for i := max(from, l.first); i <= min(to, l.last); i++ {
		var e raft.Log
		err := l.read(i, &e)
		if isLoss(err) {
			continue
		}
		if err == nil && next < i {
			err = gap(next, i-1)
		}
		if err == nil {
			err = visit(&e)
		}
		if err != nil {
			return err
		}
		next = i + 1
	}
	if next <= to {
		return gap(next, to)
	}
	return nil
}

func (d *DataDir) raftDir() string { return filepath.Join(d.dir, "raft") }

// quarantineSuffixes returns the name suffixes of the quarantined logs of a kind, newest first.
func (d *DataDir) quarantineSuffixes(kind string) (suffixes []string, _ error) {
	name := filepath.Base(raftlog.Files(d.raftDir(), kind, false)[0])
	es, err := os.ReadDir(d.raftDir())
	for _, e := range slices.Backward(es) {
		if strings.HasPrefix(e.Name(), name+durable.CorruptSuffix) {
			suffixes = append(suffixes, strings.TrimPrefix(e.Name(), name))
		}
	}
	return suffixes, err
}

// openLog opens the current log or, if that is more up to date, the last one that was quarantined.
func (d *DataDir) openLog() error {
	suffixes, err := d.quarantineSuffixes(raftlog.BoltDB)
	if d.kind = raftlog.BoltDB; len(suffixes) == 0 && !raftlog.Has(d.raftDir(), d.kind) {
		d.kind = raftlog.WAL
		suffixes, err = d.quarantineSuffixes(d.kind)
	}
	if err != nil {
		return err
	}
	d.log, err = d.copyLog("", true)
	if errors.Is(err, raftlog.ErrOtherKind) && d.kind == raftlog.WAL {
		d.kind = raftlog.BoltDB // The log is missing, so only the stable store shows its kind.
		d.log, err = d.copyLog("", true)
	}
	if err != nil {
		return err
	}
	state, err := rejoin.Open(d.raftDir(), false, d.logger)
	if err != nil {
		return err
	}
	if !state.Active() && !d.newestSnapshot().Quarantined {
		return nil // The other nodes have replaced any quarantined log.
	}
	for _, suffix := range suffixes {
		old, err := d.copyLog(suffix, false)
		if err != nil {
			return err
		}
		isEmpty := old.last == 0 // 0.4.0 also quarantined the empty log that replaced the real one.
		if old.last > d.log.last && old.term(d.log.last) == d.log.term(d.log.last) {
			d.log, old = old, d.log
		}
		if err := old.close(); err != nil || !isEmpty {
			return err
		}
	}
	return nil
}

// copyLog opens a copy of the log whose files have the given suffix. The copy is empty if the log
// is unusable.
func (d *DataDir) copyLog(suffix string, withStable bool) (logCopy, error) {
	l, err := d.copyStores(suffix, withStable)
	var corrupt *raftlog.CorruptionError
	if err != nil && !errors.As(err, &corrupt) {
		return l, err
	}
	if err := d.addSegments(&l, suffix); err != nil {
		return logCopy{}, errors.Join(err, l.close())
	}
	if corrupt != nil {
		after := "the newest snapshot"
		if l.last > d.Snapshot {
			after = fmt.Sprint("log entry ", l.last)
		}
		d.problem("the writes after %s, because the log %s cannot be opened: %v",
			after, raftlog.Files(d.raftDir(), d.kind, false)[0]+suffix, corrupt.Err)
	}
	newest := d.newestSnapshot()
	if term := l.term(newest.Index); term != 0 && term != newest.Term {
		return logCopy{}, l.close() // The snapshot came from a leader that overruled these entries.
	}
	return l, nil
}

// copyStores copies the files of a log, and opens them as a node would.
func (d *DataDir) copyStores(suffix string, withStable bool) (l logCopy, _ error) {
	dir, err := os.MkdirTemp(d.scratch, "log")
	if err != nil {
		return l, err
	}
	for _, name := range raftlog.Files(d.raftDir(), d.kind, withStable) {
		if err := copyStore(name+suffix, filepath.Join(dir, filepath.Base(name))); err != nil {
			return l, err
		}
	}
	l.dir = dir
	if l.stores, err = d.openStores(dir, d.kind); err == nil {
		l.first, l.last, err = raftlog.Bounds(l.stores.Log)
	}
	if err == nil {
		var term uint64
		term, err = l.stores.Term()
		d.currentTerm, d.end = max(d.currentTerm, term), max(d.end, l.last, l.stores.DurableEnd())
	}
	if err != nil {
		err = errors.Join(err, l.close())
		corrupt := (*raftlog.CorruptionError)(nil)
		if withStable && errors.As(err, &corrupt) && corrupt.Part == raftlog.PartStable {
			d.corrupt("the term and vote: %v", corrupt.Err)
			return d.copyStores(suffix, false)
		}
		return logCopy{}, err
	}
	return l, nil
}

func (d *DataDir) openStores(dir, kind string) (*raftlog.Stores, error) {
	zero := func() uint64 { return 0 } // Never truncate the log.
	return raftlog.Open(raftlog.Options{
		Dir: dir, Kind: kind, SegmentBytes: 64 << 20, WriteTimeout: time.Minute,
		KeepFrom: zero, Snapshot: zero, Applied: zero, Logger: d.logger, Metrics: raftlog.NewMetrics(nil), OnFatal: func(error) {},
	})
}

// copyStore copies a file or a WAL directory, if it exists. To save disk space, it only links the
// WAL segments before the last one, which are immutable.
func copyStore(from, to string) error {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		return copyFile(from, to)
	}
	es, err := os.ReadDir(from)
	if err == nil {
		err = os.MkdirAll(to, 0o755)
	}
	isSegment := func(i int) bool { return i < len(es) && filepath.Ext(es[i].Name()) == ".wal" }
	for i := 0; i < len(es) && err == nil; i++ {
		transfer := copyFile
		if isSegment(i) && isSegment(i+1) {
			transfer = durable.Link
		}
		err = transfer(filepath.Join(from, es[i].Name()), filepath.Join(to, es[i].Name()))
	}
	return err
}

func copyFile(from, to string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := durable.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Close())
}

// scanLog finds the last readable entry, and reports the missing entries after the newest snapshot.
func (d *DataDir) scanLog() error {
	return d.log.each(d.Snapshot+1, d.end, func(e *raft.Log) error {
		if e.Type == raft.LogConfiguration {
			d.Voters = raftnode.Voters(raft.DecodeConfiguration(e.Data).Servers)
		}
		d.Index, d.Term, d.Written = e.Index, e.Term, e.AppendedAt
		return nil
	}, func(first, last uint64) error {
		since := "the cluster was created"
		if !d.Written.IsZero() {
			since = formatTime(d.Written.UnixMilli())
		}
		d.problem("the writes and deletes in log entries %d to %d, which were made after %s", first, last, since)
		return nil
	})
}
