// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	snapshotCheckInterval = time.Second
	snapshotRetryInterval = 30 * time.Second

	// maxReplayWait is how long snapshots are postponed for a node that has not caught up. Without
	// a leader, it never does.
	maxReplayWait = 2 * time.Minute

	// logBytesPerSeries raises the log size threshold with the number of series. A snapshot
	// lists all series, however few samples they have received, so it costs more with each one.
	logBytesPerSeries = 160
	// maxSeriesScale limits that increase, because the log has to be replayed after a crash.
	maxSeriesScale = 16

	// applyTimePerSnapshot bounds the time to replay the log after a crash. The size of the log
	// does not, because an out-of-order sample can take ten times as long to apply as any other.
	applyTimePerSnapshot = 15 * time.Second

	// Bounds for the number of entries that Raft keeps before a snapshot.
	minTrailingLogs = 256
	maxTrailingLogs = 1 << 20

	// deletesPerSnapshot is the number of deletes that triggers a snapshot. A node that falls
	// behind can keep its blocks only if the others remember every delete since its last snapshot,
	// and they remember 1024.
	deletesPerSnapshot = 512
)

// errPostponed means that Raft takes no snapshot until a committed configuration change has been
// applied, or a leadership transfer has ended. Both happen soon, so it does not count as a failure.
var errPostponed = errors.New("the snapshot has to wait")

// snapshotLimits holds the snapshot-related fields of cluster.Config.
type snapshotLimits struct {
	logBytes, entries int64
	age               time.Duration
	trailingBytes     int64
}

// snapshotter decides when to take Raft snapshots. It replaces Raft's own trigger, which counts
// entries, because an entry can be anything from 100 bytes to 30 MiB.
type snapshotter struct {
	raft      *raftnode.Raft
	fsm       *fsm.FSM
	machine   *raftnode.Machine
	life      *raftnode.Lifecycle
	log       *raftlog.Stores
	store     *snapshotstore.Store
	freshness *flow.Freshness
	logger    *slog.Logger
	results   *prometheus.CounterVec
	duration  prometheus.Histogram

	isLogOvergrown func() bool // See Log.isOvergrown.

	limits       snapshotLimits
	beingFetched func(id string) bool // Reports whether another node is fetching the snapshot.
	testHook     func() error         // cluster.Hooks.Snapshot.

	// turn serializes snapshots. Unlike with a mutex, the wait for a stalled snapshot can time out.
	turn *semaphore.Weighted
	// wanted is an index that the next snapshot must reach. See awaitSnapshot.
	wanted atomic.Uint64
}

func newSnapshotter(c Config, served *transport.FileServer) *snapshotter {
	return &snapshotter{
		raft: c.Raft, fsm: c.FSM, machine: c.Machine, life: c.Life, log: c.Log.Stores(), store: c.Snapshots, freshness: c.Freshness,
		logger: c.Logger, turn: semaphore.NewWeighted(1), testHook: c.BeforeSnapshot, isLogOvergrown: c.Log.isOvergrown,
		limits: snapshotLimits{
			logBytes: c.SnapshotLogBytes, entries: c.SnapshotEntries, age: c.SnapshotAge, trailingBytes: c.TrailingLogBytes,
		},
		beingFetched: func(id string) bool { return served.InUse(snapshotstore.Kind, id) },
		results: raftnode.CounterVec(c.Registerer, "deucalion_raft_snapshots_total",
			"Raft snapshots attempted on this node, by result.", "result", "ok", "error"),
		duration: raftnode.Histogram(c.Registerer, "deucalion_raft_snapshot_duration_seconds", "Time taken to create a Raft snapshot.", 0.01, 3, 10),
	}
}

// run takes a snapshot whenever one is due, until ctx is done.
func (s *snapshotter) run(ctx context.Context) {
	start := time.Now()
	// The counters at the last snapshot. Entries that were replayed at startup count as written
	// since.
	var last counters
	lastTime := start
	jitter := snapshotJitter()
	var retryAt time.Time
	for timeutil.Sleep(ctx, snapshotCheckInterval); ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(snapshotCheckInterval)) {
		// A snapshot would delay readiness after a short replay. After a long one, it limits the disk
		// space of the log, and the work that another crash repeats.
		_, caughtUp := s.freshness.Age()
		if !caughtUp && time.Since(start) < maxReplayWait && !s.isLogOvergrown() {
			continue
		}
		index, _ := s.store.Newest()
		applied, _ := s.fsm.Applied()
		if applied <= index || time.Now().Before(retryAt) || s.fsm.Err() != nil || s.life.IsStopped() {
			continue
		}
		now := counters{s.log.Written(), s.fsm.Erasures(), s.fsm.ApplyTime()}
		if index >= s.wanted.Load() && !s.isDue(last, now, applied-index, time.Since(lastTime), jitter) {
			continue
		}
		began := time.Now()
		if err := s.snapshot(ctx); err != nil {
			if ctx.Err() == nil && !errors.Is(err, errPostponed) {
				retryAt = time.Now().Add(snapshotRetryInterval)
				s.logger.Warn("Raft snapshot failed, will retry", "err", err)
			}
			continue
		}
		last, lastTime, jitter = now, time.Now(), snapshotJitter()
		// Slow snapshots must not follow each other only because entries were applied meanwhile.
		last.applyTime += max(0, 3*time.Since(began)-applyTimePerSnapshot)
		s.updateTrailingLogs()
	}
}

// counters holds the values whose growth makes a snapshot due.
type counters struct {
	logBytes  int64
	deletes   uint64
	applyTime time.Duration
}

// isDue reports whether the progress, entries or time since the last snapshot have reached a
// threshold, multiplied by scale.
func (s *snapshotter) isDue(last, now counters, entries uint64, age time.Duration, scale float64) bool {
	limits := s.limits
	limits.logBytes = snapshotLogBytes(s.fsm, limits.logBytes)
	return limits.reached(last, now, entries, age, scale)
}

// reached is isDue for fixed limits.
func (l snapshotLimits) reached(last, now counters, entries uint64, age time.Duration, scale float64) bool {
	return float64(now.logBytes-last.logBytes) >= scale*float64(l.logBytes) ||
		float64(entries) >= scale*float64(l.entries) ||
		float64(now.deletes-last.deletes) >= scale*deletesPerSnapshot ||
		float64(now.applyTime-last.applyTime) >= scale*float64(applyTimePerSnapshot) ||
		age >= time.Duration(scale*float64(l.age))
}

// snapshotLogBytes returns the log size that triggers a snapshot of the current state of f.
func snapshotLogBytes(f *fsm.FSM, configured int64) int64 {
	series, deduplicated := f.SeriesCount(), f.DeduplicatedSeriesCount()
	// A snapshot links the labels of its predecessor, which halves the cost of a series, except for
	// HA deduplication.
	return logBytesThreshold(configured, (series+deduplicated)/2, deduplicated)
}

// logBytesThreshold returns the log size that triggers a snapshot of the given number of series, of
// which some are deduplicated. It is never below the configured size.
func logBytesThreshold(configured, series, deduplicated int64) int64 {
	// The state of HA deduplication triples the cost of a series in a snapshot.
	weight := 1 + 2*min(float64(deduplicated)/float64(max(series, 1)), 1)
	return min(int64(weight*float64(max(configured, series*logBytesPerSeries))), maxSeriesScale*configured)
}

// snapshotJitter returns a random scale for the thresholds, so that nodes which apply the same log
// do not take snapshots at the same time.
func snapshotJitter() float64 { return 0.75 + rand.Float64()/2 }

// follow makes the progress of the snapshot that Raft is writing count for ctx, until end is called.
func (s *snapshotter) follow(ctx context.Context) (end func()) {
	return progress.Follow(ctx, progress.From(s.machine.Persisting))
}

// awaitSnapshot makes run take a snapshot unless the newest one has reached the applied entry index,
// and waits for it. Unlike with snapshot, a caller that gives up and tries again causes no second one.
func (s *snapshotter) awaitSnapshot(ctx context.Context, index uint64) error {
	defer s.follow(ctx)()
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, snapshotCheckInterval) {
		newest, _ := s.store.Newest()
		if newest >= index {
			return nil
		}
		if err := s.checkSpace(); err != nil {
			return err
		}
		s.wanted.Store(index)
	}
	return ctx.Err()
}

// snapshotWithRetry is like snapshot, but retries after errPostponed until ctx is done.
func (s *snapshotter) snapshotWithRetry(ctx context.Context) error {
	for {
		err := s.snapshot(ctx)
		if !errors.Is(err, errPostponed) {
			return err
		}
		timeutil.Sleep(ctx, raftnode.MaxBackoff)
		if ctx.Err() != nil {
			return err
		}
	}
}

// snapshot takes a Raft snapshot. It fails if nothing was applied since startup, or with
// errPostponed. Canceling ctx stops the wait, but not the snapshot.
func (s *snapshotter) snapshot(ctx context.Context) error {
	defer s.follow(ctx)()
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.turn.Release(1)
	start := time.Now()
	err := s.raft.Await(ctx, raftnode.LazyFuture(func() error {
		if s.testHook != nil {
			if err := s.testHook(); err != nil {
				return err
			}
		}
		return s.raft.Snapshot()
	}))
	// Raft has no sentinel for the first error.
	awaitsConfiguration := err != nil && strings.Contains(err.Error(), "wait until the configuration entry")
	if awaitsConfiguration || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		return fmt.Errorf("%w: %w", errPostponed, err)
	}
	switch {
	case err == nil:
		s.results.WithLabelValues("ok").Inc()
		s.duration.Observe(time.Since(start).Seconds())
	case !errors.Is(err, raft.ErrNothingNewToSnapshot):
		s.results.WithLabelValues("error").Inc()
	}
	return err
}

// checkSpace returns an error if a snapshot may not fit on the disk. An optional snapshot must not
// be tried then, because a failed write stops the node.
func (s *snapshotter) checkSpace() error {
	_, written := s.store.Contents()
	index, _ := s.store.Newest()
	applied, _ := s.fsm.Applied()
	return s.fsm.Storage().DiskBudget().CheckRaftSnapshot(written, applied > index)
}

// refresh takes a snapshot even if no entry was applied since the last one, because the blocks change
// without entries.
func (s *snapshotter) refresh(ctx context.Context) error {
	err := s.snapshotWithRetry(ctx)
	if !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	// hashicorp/raft takes no snapshot until it has applied an entry since startup, which a node with a
	// full disk may never do. The state is then still that of the newest snapshot. Test:
	// TestFullDisksFreeThemselves.
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.turn.Release(1)
	state, err := s.machine.SnapshotContext(ctx)
	if err != nil {
		return err
	}
	defer state.Release()
	return s.store.Repeat(state)
}

// updateTrailingLogs converts cluster.Config.TrailingLogBytes into Raft's TrailingLogs, a number of
// entries.
func (s *snapshotter) updateTrailingLogs() {
	meanBytes, ok := s.log.MeanBytes()
	if !ok {
		return
	}
	entries := uint64(min(max(s.limits.trailingBytes/meanBytes, minTrailingLogs), maxTrailingLogs))
	if err := s.raft.Reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = entries }); err != nil {
		s.logger.Warn("Cannot update the number of trailing log entries", "err", err)
	}
}
