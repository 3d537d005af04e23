// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

const (
	// maxCommitWait is how long a target waits for a commit before it leaves it to the queue. It includes
	// the wait for the beat. A target with a short interval waits for a fifth of that interval.
	maxCommitWait = 2 * time.Second
	// minCommitWait lets even a target in a hurry report a commit that fails at once.
	minCommitWait = 10 * time.Millisecond
	// A large scrape estimates its new series from every lookupStride-th sample, to save CPU time.
	lookupStride = 11
)

// transaction collects the samples of one scrape, and commits them through the commitQueue. It
// implements ingest.Appender.
type transaction struct {
	to     storage.AppenderV2
	queue  *commitQueue
	ctx    context.Context // The context of to.
	cancel context.CancelCauseFunc
	target uint64        // See targetID.key.
	wait   time.Duration // See maxCommitWait.

	attempt *attempt    // Nil for the final stale markers.
	shift   *clockShift // May be nil.

	bytes              int64
	samples, newSeries int
	untracked          []labels.Labels // See appender.Params.
	started            atomic.Bool     // Whether the commit has started.
}

// begin starts a transaction in the scrape slot of l. shift may be nil.
func (s *Scraper) begin(l *loop, params appender.Params, shift *clockShift) *transaction {
	slot := l.slot(time.Now()) // The report metrics determine the time.
	slot.By, slot.Late, slot.TrackTimestamps = s.runID, params.Claim.Slot.Late, l.job.TrackTimestampsStaleness
	params.Claim.Slot = slot
	tx := s.queue.begin(s.commitCtx, s.appendable, params, l.id.key(), l.Interval)
	tx.shift = shift
	return tx
}

// begin starts a transaction for a target that is scraped at the given interval.
func (q *commitQueue) begin(ctx context.Context, to storage.AppendableV2, params appender.Params, target uint64, interval time.Duration) *transaction {
	tx := &transaction{queue: q, target: target, wait: min(interval/5, maxCommitWait), bytes: queuedScrapeBytes}
	params.Untracked = &tx.untracked
	tx.ctx, tx.cancel = context.WithCancelCause(appender.WithParams(ctx, params))
	tx.to = to.AppenderV2(tx.ctx)
	return tx
}

// Append implements ingest.Appender.
func (tx *transaction) Append(x *ingest.Sample) (storage.SeriesRef, error) {
	a := tx.attempt
	// Such a sample looks like any other in the log.
	needsUntracking := x.Untracked && x.T == a.at.UnixMilli()
	if tx.shift != nil {
		if err := tx.shift.apply(x); err != nil {
			return 0, err
		}
	}
	tx.samples++
	bytes := appendBytes(x)
	tx.bytes += bytes
	// The stale markers of a failed scrape and the report metrics must not fail.
	if a != nil && a.meter.parsing {
		if err := a.admit(x); err != nil {
			return 0, err
		}
		if err := a.charge(bytes); err != nil {
			return 0, err
		}
	}
	if x.Ref == 0 {
		tx.countIfNew(x.Labels)
	}

	ref, err := tx.to.Append(x.Ref, x.Labels, x.ST, x.T, x.V, x.H, x.FH, x.Options)
	if needsUntracking && err == nil {
		tx.untracked = append(tx.untracked, x.Labels)
	}
	return ref, err
}

// Uncached implements ingest.Appender.
func (tx *transaction) Uncached(bytes int64) error { return tx.attempt.chargeUncached(bytes) }

func (tx *transaction) countIfNew(ls labels.Labels) {
	weight := 1
	if tx.samples > lookupStride*lookupStride {
		weight = lookupStride
	}
	if tx.samples%weight != 0 {
		return
	}
	_, stored := tx.queue.memory.storedLabels(ls)
	if !stored {
		tx.newSeries += weight
	}
}

// end commits the transaction, or discards it if the appends have failed with err.
func (tx *transaction) end(err error) error {
	if err != nil {
		return errors.Join(err, tx.rollback())
	}
	return tx.commit()
}

// commit returns the result of the commit, or nil if the scrape has been queued.
func (tx *transaction) commit() error {
	a := tx.attempt
	if a != nil {
		a.conclude()
		untilNext := time.Until(a.due.Add(a.loop.Interval))
		tx.wait = min(tx.wait, max(untilNext, minCommitWait))
	}
	if a != nil && tx.newSeries == 0 && !a.turn.hasUnstored {
		a.endTurn() // As after a move. The commit is cheap, and may wait for the beat.
	}
	result := tx.queue.commit(tx)
	// A new target waits. Its next scrape would send the same labels again, and they would count twice
	// toward the series limit.
	if tx.newSeries > tx.samples/2 {
		return <-result
	}
	timer := time.NewTimer(tx.wait)
	defer timer.Stop()
	select {
	case err := <-result:
		return err
	case <-timer.C:
	}
	if tx.queue.detach(tx, result) {
		return nil
	}
	return <-result
}

func (tx *transaction) rollback() error {
	defer tx.cancel(nil)
	tx.attempt.endTurn()
	return tx.to.Rollback()
}
