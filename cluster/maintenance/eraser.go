// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	erasePollInterval  = 100 * time.Millisecond
	eraseRetryInterval = 30 * time.Second
	// eraseWaitTimeout limits each wait for the log, for the other members and for remote write. The
	// attempt then reports the obstacle, and the next one continues at the same step.
	eraseWaitTimeout = 30 * time.Second
)

// erasedFile, in the Raft directory, holds the last kv.LastErasure that this node has finished.
const erasedFile = "erased"

// eraser removes every local copy of deleted series and forgotten deletes whenever kv.LastErasure
// changes. Snapshots and the log are otherwise replaced only as new entries arrive, which on a quiet
// cluster takes forever.
//
// It keeps two snapshots and the log since the older one, so the node never loses its fallback for a
// corrupt snapshot. After a restart, it starts an unfinished erasure over.
type eraser struct {
	fsm       *fsm.FSM
	dir       string // The data directory.
	file      string // See erasedFile.
	log       *raftlog.Stores
	reclaimer *reclaimer
	propose   func(context.Context, []byte) (fsm.Result, error)
	caughtUp  func() bool
	logger    *slog.Logger
	failures  prometheus.Counter
	retryNow  chan struct{}    // Has a capacity of one.
	tracker   progress.Tracker // Tracks all attempts.

	mu        sync.Mutex // Protects the fields below.
	attempted uint64     // The kv.LastErasure of the latest attempt.
	running   bool
	failure   error

	// Used only by run. A retry need not replace the snapshots again.
	prepared, keepFrom uint64
	copies             []heldCopy // Those that were left after the preparation.
}

func (e *eraser) requested() uint64 {
	index, _, _ := kv.LastErasure.Get(e.fsm)
	return index
}

// outcome reports whether the latest attempt at an erasure has ended, and returns its error.
func (e *eraser) outcome(erasure uint64) (ended bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if erasure != e.attempted || e.running {
		return false, nil
	}
	return true, e.failure
}

func (e *eraser) setOutcome(erasure uint64, running bool, failure error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.attempted, e.running, e.failure = erasure, running, failure
}

// retryIfFailed starts another attempt if the latest one has failed. An operator who has removed the
// cause would otherwise be given the old error.
func (e *eraser) retryIfFailed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.running || e.failure == nil {
		return
	}
	e.running = true
	select {
	case e.retryNow <- struct{}{}:
	default:
	}
}

func (e *eraser) run(ctx context.Context) {
	ctx = progress.With(ctx, &e.tracker)
	line, _ := durable.ReadLine(e.file) // Without the file, the erasure is only repeated.
	finished, _ := strconv.ParseUint(string(line), 10, 64)
	e.setOutcome(finished, false, nil)
	for ctx.Err() == nil {
		changed := e.fsm.Changed(kv.LastErasure.Name())
		requested := e.requested()
		var retry <-chan time.Time
		switch {
		case requested == finished || requested == 0:
		case !e.caughtUp():
			retry = time.After(time.Second)
		default:
			e.setOutcome(requested, true, nil)
			err := e.erase(ctx, requested)
			if err == nil {
				finished = requested
				e.logger.Info("Erased deleted series from the blocks, the Raft snapshots and the Raft log", "index", requested)
			} else if ctx.Err() == nil {
				retry = time.After(eraseRetryInterval)
				e.failures.Inc()
				e.logger.Warn("Failed to erase deleted series from the disk; will retry", "err", err)
			}
			e.setOutcome(requested, false, err)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		case <-e.retryNow:
		}
	}
}

// await waits until this node has applied index and has no unfinished erasure, or until an attempt
// has failed. The progress of the erasure counts for ctx.
func (e *eraser) await(ctx context.Context, index uint64) error {
	defer progress.Follow(ctx, &e.tracker)()
	if err := e.fsm.Wait(ctx, index); err != nil {
		return err
	}
	e.retryIfFailed()
	for ctx.Err() == nil {
		ended, err := e.outcome(e.requested())
		if ended {
			return err
		}
		timeutil.Sleep(ctx, erasePollInterval)
	}
	return ctx.Err()
}

func (e *eraser) erase(ctx context.Context, requested uint64) error {
	// After corruption, an old snapshot or the log may have the only intact copy.
	if err := errors.Join(e.fsm.Err(), e.fsm.Corruption()); err != nil {
		return err
	}
	if e.prepared != requested {
		keepFrom, err := e.prepare(ctx)
		if err != nil {
			return err
		}
		copies, err := e.listCopies()
		if err != nil {
			return err
		}
		e.prepared, e.keepFrom, e.copies = requested, keepFrom, copies
	}
	if err := e.truncateLog(ctx); err != nil {
		return err
	}
	e.removeImports()
	if err := e.log.EraseTruncated(); err != nil {
		return fmt.Errorf("overwrite truncated log entries: %w", err)
	}
	if err := e.awaitCopies(ctx); err != nil {
		return err
	}
	return durable.ReplaceLine(e.file, strconv.AppendUint(nil, requested, 10))
}

// prepare rewrites the blocks and replaces the snapshots. It returns the index before which the log
// must be truncated.
func (e *eraser) prepare(ctx context.Context) (keepFrom uint64, err error) {
	if err := e.fsm.Storage().Erase(ctx); err != nil {
		return 0, fmt.Errorf("rewrite blocks: %w", err)
	}
	if keepFrom, err = e.startSegment(ctx); err != nil {
		return 0, fmt.Errorf("start a new log segment: %w", err)
	}
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	step := progress.Begin(ctx, "Replacing the Raft snapshots", disk.Snapshots, "snapshots")
	defer step.End()
	snapshotter := e.reclaimer.snapshotter
	for range disk.Snapshots {
		err := snapshotter.checkSpace()
		if err == nil {
			err = snapshotter.refresh(ctx)
		}
		if err != nil {
			return 0, fmt.Errorf("replace the Raft snapshots: %w", err)
		}
		step.Add(1)
	}
	return keepFrom, nil
}

// startSegment returns the index of an applied entry that shares no file with the entries from before
// the call. One write ends the current segment, and a second one starts the next.
func (e *eraser) startSegment(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, eraseWaitTimeout)
	defer cancel()
	e.log.EndSegment()
	if err := e.commitBarrier(ctx); err != nil {
		return 0, err
	}
	last, err := e.log.Log.LastIndex()
	if err != nil {
		return 0, err
	}
	if err := e.commitBarrier(ctx); err != nil {
		return 0, err
	}
	return last + 1, e.fsm.Wait(ctx, last+1)
}

// commitBarrier commits and applies an entry without effect. It is an append, because the recorded
// positions of remote write only advance past those.
func (e *eraser) commitBarrier(ctx context.Context) error {
	var changes kv.Changes
	kv.ErasureBarrier.Delete(&changes)
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if err != nil {
		return err
	}
	result, err := e.propose(ctx, data)
	if err != nil {
		return err
	}
	return e.fsm.Wait(ctx, result.Index)
}

// truncateLog truncates the log before e.keepFrom, once no live member and no remote-write endpoint
// needs those entries.
func (e *eraser) truncateLog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, eraseWaitTimeout)
	defer cancel()
	r := e.reclaimer
	lags := func(id string) bool {
		report, _, alive := r.peers.Live(id)
		return alive && disk.NeedsImport(report, alive, e.keepFrom)
	}
	var obstacle error
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, erasePollInterval) {
		members := r.raft.OtherMembers()
		i := slices.IndexFunc(members, lags)
		if i >= 0 {
			obstacle = fmt.Errorf("node %s still needs the Raft log", members[i])
			continue
		}
		truncated, err := r.log.truncateBefore(e.keepFrom)
		if truncated || err != nil {
			return err
		}
		obstacle = errors.New("a remote-write endpoint has not received all samples in the Raft log")
	}
	return cmp.Or(obstacle, ctx.Err())
}

// removeImports deletes the files of the imports whose entries have been truncated.
func (e *eraser) removeImports() {
	imports := e.reclaimer.imports
	if imports == nil {
		return
	}
	for _, x := range imports.List() {
		if x.Index < e.keepFrom {
			imports.Remove(x.ID)
		}
	}
}
