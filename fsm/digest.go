// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	// maxDigestResults is the number of digest results that a node keeps.
	maxDigestResults = 16
	// digestAbandonTimeout ends a digest that nobody has waited for, because it holds blocks and keeps
	// other digests from running. It exceeds the time that the caller may need for its next poll.
	digestAbandonTimeout = 30 * time.Second
)

var errDigestAbandoned = errors.New("the digest was stopped because its caller was gone")

// DigestResult is one node's result of a consistency check. Nodes at the same log index must agree
// on StateHash and Ranges, regardless of the layout of their files.
type DigestResult struct {
	ID    string `json:"id"`
	Index uint64 `json:"index"` // Log index of the digest entry.
	// StateHash covers the state other than samples: the series table, settings, exemplars,
	// metadata and admission parameters.
	StateHash string        `json:"state_hash,omitempty"`
	Ranges    []DigestRange `json:"ranges,omitempty"`
	// Policy is the retention policy at Index. The ranges exclude the samples below its cutoffs.
	Policy  expiry.Policy `json:"retention_policy,omitempty"`
	Seconds float64       `json:"seconds"`
	Busy    bool          `json:"busy,omitempty"` // Skipped because of another digest, or abandoned.
	Err     string        `json:"err,omitempty"`
}

// digestRunner computes digests in the background. A throttled one can run beside one that a user
// waits for, so that the cluster's own checks do not make a command fail.
type digestRunner struct {
	takeSnapshot func([]entry.TimeRange) (*Snapshot, error)
	blocks       func() []tsdb.BlockMeta
	background   *backgroundGroup
	logger       *slog.Logger
	failures     prometheus.Counter

	results jobTracker[DigestResult]
	// The running digests without and with entry.Digest.Hurry.
	throttled, hurrying atomic.Pointer[digestRun]
}

// digestRun is a running digest.
type digestRun struct {
	job     *job[DigestResult]
	abandon func()
}

// start takes a snapshot of the state and hashes it in the background. It must be called from the
// apply goroutine.
func (d *digestRunner) start(index uint64, e entry.Digest) {
	job := d.results.begin(e.ID, maxDigestResults)
	if job == nil {
		return
	}
	slot := &d.throttled
	if e.Hurry {
		slot = &d.hurrying
	}
	previous := slot.Load()
	switch {
	case previous == nil:
	case previous.job.callerLeft.Load(): // The user has probably interrupted a command, and repeats it.
		previous.abandon()
	default:
		job.finish(DigestResult{ID: e.ID, Index: index, Busy: true, Err: "another digest is already running"})
		return
	}
	ctx, cancel := context.WithCancelCause(d.background.ctx)
	run := &digestRun{job, func() { cancel(errDigestAbandoned) }}
	slot.Store(run)
	s, err := d.takeSnapshot(e.Ranges)
	d.background.run(func(context.Context) {
		defer cancel(nil)
		go job.awaitAbandoned(ctx, digestAbandonTimeout, run.abandon)
		var r DigestResult
		if err == nil {
			defer s.Release()
			r, err = s.digest(progress.With(ctx, &job.tracker), e, d.blocks())
		}
		r.ID, r.Index = e.ID, index
		switch {
		case err == nil:
		case errors.Is(context.Cause(ctx), errDigestAbandoned):
			r.Busy, r.Err = true, errDigestAbandoned.Error()
			d.logger.Info("Stopped a digest because its caller is gone", "id", r.ID, "index", r.Index)
		case errors.Is(err, context.Canceled), errors.Is(err, storage.ErrClosed):
			r.Err = err.Error()
		default:
			r.Err = err.Error()
			d.failures.Inc()
			d.logger.Error("Failed to compute a digest of the local data", "id", r.ID, "index", r.Index, "err", err)
		}
		slot.CompareAndSwap(run, nil)
		job.finish(r)
	})
}

// snapshotOfRanges returns a snapshot of the tables and of the samples in ranges.
func (f *FSM) snapshotOfRanges(ranges []entry.TimeRange) (*Snapshot, error) {
	wanted := func(mint, maxt int64) bool {
		return slices.ContainsFunc(ranges, func(x entry.TimeRange) bool { return x.Mint <= maxt && mint <= x.Maxt })
	}
	return f.snapshotWith(func() *storage.Snapshot { return f.replicated.store.PartialSnapshot(wanted) })
}

// WaitDigest waits for this node's result of a digest. It returns ErrUnknownTask if the entry has
// not been applied yet, was applied too long ago, or was skipped by restoring a snapshot.
func (f *FSM) WaitDigest(ctx context.Context, id string) (DigestResult, error) {
	return f.local.digests.results.wait(ctx, id)
}

// digest hashes the state in the snapshot. The blocks only serve to estimate its progress.
func (s *Snapshot) digest(ctx context.Context, e entry.Digest, blocks []tsdb.BlockMeta) (r DigestResult, err error) {
	start := time.Now()
	if err := s.samples.FlushContext(ctx); err != nil {
		return r, fmt.Errorf("write blocks: %w", err)
	}
	p := NewPacer(e.Hurry)
	s.state.Owners, s.state.Pairs = s.table.Owners(), s.table.Pairs()
	r.StateHash, err = digestState(ctx, &s.state, s.table.All(), p)
	s.table.Release() // Release the table early, because hashing the samples may take a long time.
	if err != nil {
		return r, err
	}
	r.Policy = s.samples.Expiry().Policy()
	s.state = snapshot.State{} // Free the memory before hashing the samples.
	for _, x := range e.Ranges {
		q, err := s.samples.ExactQuerier(x.Mint, x.Maxt)
		if err != nil {
			return r, err
		}
		p.ExpectedSamples = int64(blockfile.EstimateSamples(blocks, x.Mint, x.Maxt))
		rd, err := DigestSamples(ctx, q, x, p)
		if err = errors.Join(err, q.Close()); err != nil {
			return r, fmt.Errorf("hash samples from %d to %d: %w", x.Mint, x.Maxt, err)
		}
		s.metrics.digestSamples.Add(float64(rd.Samples))
		r.Ranges = append(r.Ranges, rd)
	}
	r.Seconds = time.Since(start).Seconds()
	return r, nil
}
