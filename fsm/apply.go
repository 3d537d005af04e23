// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// requestMemory is how many ids of deletes are remembered.
	requestMemory = 1024
	// refusedRetry is the pause between two attempts of a step that the system refuses.
	refusedRetry = 250 * time.Millisecond
	// refusedPatience is how long it is tried again, unless the disk is full.
	refusedPatience = 10 * time.Second
	// emptiedShare is the part of the series that left by deletes until the memtable is frozen for them.
	emptiedShare = 8
)

// Apply applies one log entry. It must be called in log order, by the applier.
// Its effect on queries may be seen at once; it counts as applied when Publish
// says so. An entry that was refused by the rules is reported in the Result; an
// entry that cannot be applied at all stops the FSM (see Failed).
func (f *FSM) Apply(index, term uint64, b []byte) Result {
	if err := f.Err(); err != nil {
		return Result{Index: index, Err: err.Error()}
	}
	k, p, err := entry.Open(b)
	if err != nil {
		return f.fail(index, err)
	}
	f.m.entries.WithLabelValues(k.String()).Inc()
	f.store.SetPosition(index)
	r := Result{Index: index}
	x, err := f.decode(k, p, &f.entry)
	if err != nil {
		return f.fail(index, err)
	}
	switch x := x.(type) {
	case *entry.Append:
		err = f.applyAppend(term, x, &r)
	case entry.Delete:
		err = f.applyDelete(index, x, p)
	case entry.Clean:
		f.applyClean(string(x))
	case entry.Cutoff:
		f.applyCutoff(int64(x))
	case entry.GuardedCutoff:
		f.applyGuardedCutoff(x)
	case entry.LowerCutoff:
		err = f.lowerCutoff(index, int64(x))
	case entry.ClockBack:
		err = f.applyClockBack(index, int64(x))
	case entry.UserSnapshot:
		f.applyUserSnapshot(x, &r)
	case entry.Settings:
		err = f.applySettings(x)
	case entry.Digest:
		f.digests.start(index, x)
	case entry.Shipped:
		f.positions.move(x)
	case entry.Import:
		if x.Term != 0 && x.Term != term {
			r.Late = true
			break
		}
		err = f.applyImport(index, x)
	}
	if err != nil {
		return f.fail(index, err)
	}
	f.terms.add(index, term, b)
	positions := make([]uint32, len(r.Refused))
	for i, x := range r.Refused {
		positions[i] = x.Pos
	}
	f.refusals.Add(index, r.Unknown || r.Late || r.Taken, r.aside.also, positions, r.aside.leftOut)
	return r
}

func (f *FSM) applyDelete(index uint64, d entry.Delete, payload []byte) error {
	if d.ID != "" && !f.requests.add(d.ID, struct{}{}, requestMemory) {
		return nil // a retry after a lost answer
	}
	f.deletes.add(index, payload)
	f.noteChange(index, payload)
	// Counted afterwards: who has read the new count must not find the samples.
	defer f.erased.Add(1)
	x := storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors}
	if err := f.store.Delete(x.Mint, x.Maxt, x.Selectors...); err != nil {
		return err
	}
	f.forgetSpares(x)
	if f.Settings().MinVersion >= entry.LevelEndedSeries {
		f.dropEmptied(x)
	}
	return nil
}

// dropEmptied drops the series that a delete leaves without a sample at or above minValidTime. They are then as if idle, see applyCutoff.
func (f *FSM) dropEmptied(d storage.Deletion) {
	if d.Mint > f.minValidTime {
		return
	}
	t := f.table.Load()
	n := t.Drop(func(ls labels.Labels, lastT int64) bool { return lastT <= d.Maxt && d.Matches(ls) })
	f.forget(n)
	if f.emptied += int64(n); f.emptied > t.N.Load()/emptiedShare {
		f.emptied = 0
		f.store.Freeze() // the memory of their samples is free as soon as the memtable is flushed
	}
}

// forget notes that series were dropped which have no sample at or above minValidTime.
func (f *FSM) forget(dropped int) {
	if dropped == 0 {
		return
	}
	// An admitted sample is at or above minValidTime, so it is newer than anything in
	// the series dropped here: their ids and newest timestamps decide nothing any
	// more. Should a wider window lower that, storedTo still remembers how
	// far their samples may reach.
	f.storedTo = max(f.storedTo, f.minValidTime-1)
	f.store.ForgetRefs()
	f.m.seriesDropped.Add(float64(dropped))
}

// untilAllowed repeats a step that the system refuses, which is no broken invariant: the entry waits, and all after it.
// For a full disk it waits for as long as it takes: this node is not ready then, and others lead. Anything else, such as too
// many open files, must pass soon; an error then has this node restarted. Ends with Close.
func (f *FSM) untilAllowed(index uint64, step func() error) error {
	err := step()
	if !mayPass(err, 0) {
		return err
	}
	f.log.Error("A log entry waits: the system refuses what it needs", "index", index, "err", err, "advice", durable.Advice(err, f.opts.Dir))
	start := time.Now()
	retry := time.Tick(refusedRetry)
	for mayPass(err, time.Since(start)) {
		select {
		case <-f.ctx.Done():
			return err
		case <-retry:
			err = step()
		}
	}
	f.log.Info("The log entry waits no longer", "index", index, "err", err)
	return err
}

// mayPass tells whether an error is worth another attempt, so long after the first.
func mayPass(err error, waited time.Duration) bool {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return true
	}
	return err != nil && durable.Refused(err) && !errors.Is(err, syscall.EIO) && waited < refusedPatience
}

func (f *FSM) applySettings(s entry.Settings) error {
	if err := f.checkLevel(s); err != nil {
		return err
	}
	if old := f.settings.Load(); old.ClusterID != "" {
		s.ClusterID = old.ClusterID
	}
	if f.Settings().MinVersion < entry.LevelTerms && s.MinVersion >= entry.LevelTerms {
		f.terms.reset(firstSum, nil)
	}
	if f.Settings().MinVersion < entry.LevelOwnership && s.MinVersion >= entry.LevelOwnership {
		f.savePastDeletes()
	}
	f.settings.Store(&s)
	f.Ring.Resize(s.MaxExemplars)
	f.minValidTime = f.lowestValidTime()
	return nil
}

// RenameCluster changes the cluster id, which no entry can. It is for a state that goes on without the other members of its
// cluster. Applier only.
func (f *FSM) RenameCluster(id string) {
	s := f.Settings()
	s.ClusterID = id
	f.settings.Store(&s)
}

func (f *FSM) applyClean(id string) {
	f.store.Freeze() // what is deleted of the active memtable is to go, too
	f.tasks.clean(id)
}

func (f *FSM) applyUserSnapshot(s entry.UserSnapshot, r *Result) {
	if !validName(s.Name) {
		r.Err = fmt.Sprintf("snapshot name %q: want letters, digits, dots, dashes and underscores", s.Name)
		return
	}
	f.tasks.userSnapshot(s)
}

// codec knows the log entries up to a level.
type codec struct{ level uint32 }

// Level is the newest level that this state machine knows.
func (c codec) Level() uint32 { return c.level }

// Check returns an entry.ErrFormat if Apply would stop at an entry. A leader asks before it
// puts one into the log, for one that cannot be applied stops all nodes, again at each
// start. Goroutine-safe.
//
// Whether the files of an import are there is not checked: see ImportFiles.
func (c codec) Check(b []byte) error {
	k, p, err := entry.Open(b)
	if err != nil {
		return err
	}
	buf := checked.Get().(*entry.Append)
	defer checked.Put(buf)
	defer buf.Reset()
	x, err := c.decode(k, p, buf)
	if s, ok := x.(entry.Settings); ok && err == nil && c.checkLevel(s) != nil {
		err = fmt.Errorf("%w: %w", entry.ErrFormat, c.checkLevel(s))
	}
	return err
}

// checked are the buffers of Check.
var checked = sync.Pool{New: func() any { return new(entry.Append) }}

// decode is entry.Decode, but refuses a kind that came after this state machine's level.
func (c codec) decode(k entry.Kind, p []byte, buf *entry.Append) (any, error) {
	if l := k.Level(); l == 0 || l > c.level {
		return nil, fmt.Errorf("%w, %w: kind %d; this node must be upgraded", entry.ErrFormat, entry.ErrNewer, k)
	}
	return entry.Decode(k, p, buf)
}

// checkLevel refuses settings of a cluster that has gone beyond this binary.
func (c codec) checkLevel(s entry.Settings) error {
	if s.MinVersion > c.level {
		return fmt.Errorf("%w: the cluster needs version level %d, this binary knows %d: upgrade", entry.ErrNewer, s.MinVersion, c.level)
	}
	return nil
}
