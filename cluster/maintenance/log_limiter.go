// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// fullLogInterval is how often a full log is checked while no entry is applied.
const fullLogInterval = time.Second

// window returns the size that the segments after the older snapshot never reach while the node keeps
// up: one segment, and two intervals between snapshots at the highest jitter.
func (l *Log) window() int64 {
	return int64(l.cfg.LogSegmentBytes) + snapshotLogBytes(l.fsm, l.cfg.SnapshotLogBytes)*5/2
}

// isOvergrown reports whether more than a window of the log waits for snapshots.
func (l *Log) isOvergrown() bool { return l.exceedsWindow(l.segments(), l.snapshots.Oldest()) }

func (l *Log) exceedsWindow(all raftlog.Segments, after uint64) bool {
	return all.After(after).Bytes() > l.window()
}

// logLimiter keeps the growing log from filling the disk. It truncates the entries that the disk cannot
// afford, and lets a node replay a backlog of any size in the space of its normal log.
//
// The leader sends a backlog much faster than regular snapshots release it, and does not know this
// disk. So the limiter postpones further entries, and takes snapshots until those entries fit.
type logLimiter struct {
	log         *Log
	snapshotter *snapshotter
	failures    prometheus.Counter

	warnings logging.Limiter
	retryAt  time.Time // Of a failed snapshot.
}

func newLogLimiter(log *Log, s *snapshotter, failures prometheus.Counter) *logLimiter {
	return &logLimiter{log: log, snapshotter: s, failures: failures}
}

// run follows the growth of the log until ctx is done.
func (r *logLimiter) run(ctx context.Context) {
	l := r.log
	for ctx.Err() == nil {
		all := l.segments()
		lacksSpace := l.exceedsWindow(all, l.snapshots.Oldest()) && l.missingBytes() > 0
		full := lacksSpace || l.runsAhead(all)
		l.full.Store(full)

		shrunk, err := r.shrink(ctx, lacksSpace)
		if err != nil && ctx.Err() == nil {
			r.reportFailure(err)
		}
		switch {
		case shrunk:
		case full:
			r.awaitSegment(ctx, all)
		default:
			select {
			case <-ctx.Done():
			case <-l.stores.Grown():
			case <-timeutil.Next(reclaimInterval):
			}
		}
	}
}

// runsAhead reports whether a returning node has stored more than a window that it has not applied.
// Those entries cannot be truncated, so they could take the space that applying them needs, as for an
// import. They are only of use to a quorum that depends on this node.
func (l *Log) runsAhead(all raftlog.Segments) bool {
	_, caughtUp := l.freshness.Age()
	return !caughtUp && l.disk.Dispensable() && l.exceedsWindow(all, l.appliedIndex())
}

// awaitSegment waits until the next segment has been applied, or for fullLogInterval.
func (r *logLimiter) awaitSegment(ctx context.Context, all raftlog.Segments) {
	ctx, cancel := context.WithTimeout(ctx, fullLogInterval)
	defer cancel()
	unapplied := all.After(r.log.appliedIndex())
	if len(unapplied) == 0 || r.log.fsm.Wait(ctx, unapplied[0].Last) != nil {
		<-ctx.Done()
	}
}

// shrink takes the next step toward a shorter log, and reports whether another one may follow at once.
func (r *logLimiter) shrink(ctx context.Context, lacksSpace bool) (again bool, _ error) {
	l := r.log
	if l.mayBeOnlyCopy() || l.life.IsStopped() {
		return false, nil
	}
	if !lacksSpace {
		return false, l.trimUnaffordableLog()
	}
	all := l.segments()
	newest, _ := l.snapshots.Newest()
	if len(all.Through(newest)) > len(all.Through(l.snapshots.Oldest())) {
		err := l.releaseToNewestSnapshot()
		return err == nil, err
	}
	// A snapshot has to release as much as a regular one, so a replay takes no more of them.
	released := all.After(newest).AtLeast(snapshotLogBytes(l.fsm, l.cfg.SnapshotLogBytes))
	if len(released) == 0 || l.appliedIndex() < released.Last() || time.Now().Before(r.retryAt) {
		return false, nil
	}
	if err := r.snapshotter.checkSpace(); err != nil {
		return false, err
	}
	ctx, cancel := progress.Watch(ctx, reclaimStall)
	defer cancel()
	if err := r.snapshotter.snapshotWithRetry(ctx); err != nil {
		r.retryAt = time.Now().Add(snapshotRetryInterval)
		return false, err
	}
	taken, _ := l.snapshots.Newest()
	return taken > newest, nil
}

// releaseToNewestSnapshot gives up the older snapshot, and the log that only it and other members need.
func (l *Log) releaseToNewestSnapshot() error {
	// A truncation writes the log's metadata, and its failure would stop the node.
	if err := l.snapshots.DropOlder(); err != nil || l.Space().Exhausted() {
		return err
	}
	if _, err := l.truncateBefore(l.optional(l.segments()).Last() + 1); err != nil {
		return err
	}
	return l.trimUnaffordableLog()
}

func (r *logLimiter) reportFailure(err error) {
	r.failures.Inc()
	if r.warnings.Allow("shrink") {
		r.log.logger.Warn("Failed to shorten the Raft log for lack of disk space; will retry", "err", err)
	}
}
