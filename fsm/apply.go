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
	// maxRequestIDs is the number of recent delete and import IDs that are kept to detect retries.
	maxRequestIDs = 1024
	// osRetryInterval is the pause between attempts of an operation that failed with an OS error.
	osRetryInterval = 250 * time.Millisecond
	// osRetryTimeout is how long such an operation is retried, unless the disk is full.
	osRetryTimeout = 10 * time.Second
	// The memtable is frozen once deletes have dropped more than 1/freezeAfterDropDivisor of the
	// series.
	freezeAfterDropDivisor = 8
)

// Apply applies one log entry. It must be called from the apply goroutine, in log order.
//
// Queries may see the entry's effect immediately, but it counts as applied only after Publish.
// Rejected samples and entries are reported in the Result. An entry that cannot be applied at all
// stops the FSM; see Failed.
func (f *FSM) Apply(index, term uint64, b []byte) Result {
	if err := f.Err(); err != nil {
		return Result{Index: index, Err: err.Error()}
	}
	k, p, err := entry.Open(b)
	if err != nil {
		return f.fail(index, err)
	}
	f.metrics.entries.WithLabelValues(k.String()).Inc()
	f.store.SetPosition(index)
	r := Result{Index: index}
	x, err := f.decode(k, p, &f.decodeBuf)
	if err != nil {
		return f.fail(index, err)
	}
	switch x := x.(type) {
	case *entry.Append:
		err = f.applyAppend(term, x, &r)
	case entry.Delete:
		err = f.applyDelete(index, x, p)
	case entry.Clean:
		f.applyCleanup(string(x))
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
	f.refusals.Add(index, r.Unknown || r.Late || r.Taken, r.dedup.gapFills, positions, r.dedup.deduplicated)
	return r
}

func (f *FSM) applyDelete(index uint64, d entry.Delete, payload []byte) error {
	if d.ID != "" && !f.requestIDs.add(d.ID, struct{}{}, maxRequestIDs) {
		return nil // The request was retried after a lost response.
	}
	f.deletes.add(index, payload)
	f.recordChange(index, payload)
	// Increment the counter after the delete, so that a reader who sees the new count cannot find
	// the deleted samples.
	defer f.erasures.Add(1)
	x := storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors}
	if err := f.store.Delete(x.Mint, x.Maxt, x.Selectors...); err != nil {
		return err
	}
	f.dropStandbySamples(x)
	if f.Settings().MinVersion >= entry.LevelEndedSeries {
		f.dropEmptiedSeries(x)
	}
	return nil
}

// dropEmptiedSeries drops the series that a delete has left without samples at or above
// minValidTime, just as applyCutoff drops idle series.
func (f *FSM) dropEmptiedSeries(d storage.Deletion) {
	if d.Mint > f.minValidTime {
		return
	}
	t := f.table.Load()
	n := t.Drop(func(ls labels.Labels, lastT int64) bool { return lastT <= d.Maxt && d.Matches(ls) })
	f.afterSeriesDropped(n)
	if f.droppedSinceFreeze += int64(n); f.droppedSinceFreeze > t.N.Load()/freezeAfterDropDivisor {
		f.droppedSinceFreeze = 0
		f.store.Freeze() // Flushing the memtable frees the memory of the deleted samples.
	}
}

// afterSeriesDropped updates the state after series without samples at or above minValidTime were
// dropped from the series table.
func (f *FSM) afterSeriesDropped(dropped int) {
	if dropped == 0 {
		return
	}
	// Every admitted sample is at or above minValidTime, and thus newer than all samples of the
	// dropped series, so admission no longer needs their IDs or newest timestamps. If a wider
	// out-of-order window later lowers minValidTime, storedTo records how far their samples may
	// reach.
	f.storedTo = max(f.storedTo, f.minValidTime-1)
	f.store.ForgetRefs()
	f.metrics.seriesDropped.Add(float64(dropped))
}

// retryOSErrors runs step, and retries it if it fails for lack of an OS resource, because that does
// not indicate a broken invariant. The entry and all later ones wait in the meantime.
//
// If the disk is full, it retries indefinitely; the node is then not ready, and another node leads.
// Other errors, such as too many open files, are returned after osRetryTimeout, which leads to a
// restart of the node. Close interrupts the retries.
func (f *FSM) retryOSErrors(index uint64, step func() error) error {
	err := step()
	if !isRetryable(err, 0) {
		return err
	}
	f.log.Error("Cannot apply log entry because of an operating system error; retrying", "index", index, "err", err, "advice", durable.Advice(err, f.opts.Dir))
	start := time.Now()
	retry := time.Tick(osRetryInterval)
	for isRetryable(err, time.Since(start)) {
		select {
		case <-f.ctx.Done():
			return err
		case <-retry:
			err = step()
		}
	}
	f.log.Info("Finished retrying log entry", "index", index, "err", err)
	return err
}

// isRetryable reports whether to retry after err, given the time since the first attempt.
func isRetryable(err error, waited time.Duration) bool {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return true
	}
	return err != nil && durable.Refused(err) && !errors.Is(err, syscall.EIO) && waited < osRetryTimeout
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

// RenameCluster changes the cluster ID, which no log entry can do. It is used by forced recovery,
// when a node continues without the other members. It must be called from the apply goroutine.
func (f *FSM) RenameCluster(id string) {
	s := f.Settings()
	s.ClusterID = id
	f.settings.Store(&s)
}

func (f *FSM) applyCleanup(id string) {
	f.store.Freeze() // Deleted samples in the active memtable must be removed too.
	f.tasks.startCleanup(id)
}

func (f *FSM) applyUserSnapshot(s entry.UserSnapshot, r *Result) {
	if !isValidSnapshotName(s.Name) {
		r.Err = fmt.Sprintf("invalid snapshot name %q: use only letters, digits, dots, dashes and underscores", s.Name)
		return
	}
	f.tasks.startUserSnapshot(s)
}

// decoder decodes log entries up to a log format level.
type codec struct{ level uint32 }

// Level returns the highest log format level that this state machine supports.
func (c codec) Level() uint32 { return c.level }

// Check returns an error that wraps entry.ErrFormat if applying the entry would stop the FSM. The
// leader calls it before proposing an entry, because an invalid entry in the log would stop all
// nodes, and would do so again at every restart.
//
// Check does not verify that the files of an import exist; see ImportFiles.
func (c codec) Check(b []byte) error {
	k, p, err := entry.Open(b)
	if err != nil {
		return err
	}
	buf := checkBuffers.Get().(*entry.Append)
	defer checkBuffers.Put(buf)
	defer buf.Reset()
	x, err := c.decode(k, p, buf)
	if s, ok := x.(entry.Settings); ok && err == nil && c.checkLevel(s) != nil {
		err = fmt.Errorf("%w: %w", entry.ErrFormat, c.checkLevel(s))
	}
	return err
}

// checkBuffers holds decoding buffers for Check.
var checkBuffers = sync.Pool{New: func() any { return new(entry.Append) }}

// decode is like entry.Decode, but rejects entry kinds above the decoder's level.
func (c codec) decode(k entry.Kind, p []byte, buf *entry.Append) (any, error) {
	if l := k.Level(); l == 0 || l > c.level {
		return nil, fmt.Errorf("%w, %w: kind %d; this node must be upgraded", entry.ErrFormat, entry.ErrNewer, k)
	}
	return entry.Decode(k, p, buf)
}

// checkLevel returns an error if the cluster's format level is above the decoder's.
func (c codec) checkLevel(s entry.Settings) error {
	if s.MinVersion > c.level {
		return fmt.Errorf("%w: the cluster needs version level %d, this binary knows %d: upgrade", entry.ErrNewer, s.MinVersion, c.level)
	}
	return nil
}
