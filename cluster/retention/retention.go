// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	taskName     = "retention"
	taskInterval = 30 * time.Second
	// cutoffStep is the minimum change of the cutoff, because each change costs a log entry.
	cutoffStep = time.Minute
	// cutoffRepeat is the longest time between two cutoff entries. They also make the state machine
	// drop old metadata and the records of ended targets.
	cutoffRepeat = 10 * time.Minute
)

// Limits returns this node's retention time and the size limit of its blocks. 0 means no limit.
type Limits func() (age time.Duration, bytes int64)

// OldestNotUploaded returns the oldest timestamp, in milliseconds, whose local samples are not
// recorded as uploaded: 0 or less before the first upload, and math.MaxInt64 if the cluster has no
// bucket. An import may lower it. Retention keeps those samples unless the nodes are short of
// space, or the samples have expired in the bucket too.
type OldestNotUploaded func() int64

// node holds the components of a cluster.Node that the leader tasks use.
type node struct {
	Requests interface {
		ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error)
		PutAsLeader(ctx context.Context, changes kv.Changes) error
	}
	RetentionVotes func(ctx context.Context) []settings.RetentionVote
	Newest         func() (sure, never time.Time)
	FirstLogIndex  func() uint64
}

// controller implements the retention leader tasks.
type controller struct {
	cluster node
	fsm     *fsm.FSM
	needed  OldestNotUploaded
	logger  *slog.Logger
	lost    prometheus.Counter

	fetchPolicy policyFetcher

	// Used only by the goroutine of the retention task.
	lastEntry  time.Time // When this node last proposed a cutoff.
	lastPurge  time.Time // When this node last proposed a purge, or else became the leader.
	lastRelief time.Time // When a majority last had space, or force last dropped samples.
	keptBlock  int64     // The end of the last block that logKeptBlock has reported.
	stall      stallTimer
	paused     bool // Whether the last run found no majority for the retention policy.

	// The state when this node became the leader, for unrecordedTimes.
	beganAt   int64 // The time of the newest sample.
	beganWith entry.Settings
	hasWaited bool // Whether a run found no majority for any retention, as before the first push.
}

// Register registers the retention leader tasks with n, which must not have been started yet.
// policy returns the retention policy whose hash is in cluster.Config.Retention.
func Register(
	n *cluster.Node, f *fsm.FSM, limits Limits, policy func() expiry.Policy, needed OldestNotUploaded,
	logger *slog.Logger, reg prometheus.Registerer,
) {
	size := &fittedSize{limits: limits, volume: n.Settings.Volume, logger: logger}
	used := node{Requests: n.Requests, RetentionVotes: n.Settings.RetentionVotes, Newest: n.Clock.Newest, FirstLogIndex: n.Log.FirstLogIndex}
	rc := &controller{cluster: used, fsm: f, needed: needed, logger: logger, lost: registerMetrics(reg, f, size.bytes), lastEntry: time.Now()}
	rc.fetchPolicy = sharePolicy(n, policy)
	f.Storage().SetRetentionSize(size.bytes)
	f.Storage().SetRetentionTime(func() time.Duration {
		inEffect := f.RetentionState().Times
		if inEffect.Known() { // This node may lack the flags of the majority.
			return inEffect.Local
		}
		age, _ := limits()
		return age
	})
	sizeCutoff := func() (cutoff int64, exceeded bool) {
		limit := size.bytes()
		if limit <= 0 {
			return storage.NoTime, false
		}
		cutoff, exceeded = f.Storage().CutoffForSize(limit)
		if !exceeded {
			return storage.NoTime, false
		}
		return cutoff, true
	}
	protocol.SizeCutoffAttr.PublishOptional(n.Reporter, sizeCutoff)
	protocol.PurgedAttr.PublishOptional(n.Reporter, func() (p protocol.Purged, finished bool) {
		p.Index, finished = f.FinishedPurge()
		if finished {
			p.SizeCutoff, _ = sizeCutoff()
		}
		return p, finished
	})
	n.Leadership.BeforeTerm(rc.beginTerm)
	n.Leadership.AddTask(raftnode.LeaderTask{Name: taskName, Every: taskInterval, Do: rc.updateCutoff, OnReload: true})
	n.Leadership.AddTask(raftnode.LeaderTask{Name: "clock", Every: clockCheckInterval, Do: rc.checkClock})
	n.Leadership.WhileLeading(func(term context.Context, _ uint64) { watchVotes(term, n, f) })
}

// beginTerm continues the previous leader's stall timer.
func (rc *controller) beginTerm() {
	s, _ := load(rc.fsm, stallKey)
	rc.stall, rc.lastPurge, rc.lastRelief = stallTimer{stall: s}, time.Now(), time.Now()
	rc.beganAt, rc.beganWith = rc.fsm.MaxTime(), rc.fsm.Settings()
}

// updateCutoff is the retention leader task.
func (rc *controller) updateCutoff(ctx context.Context) error {
	// Dropping samples needs a fresh majority, so the voters are polled and no cached vote counts.
	votes := votes(rc.cluster.RetentionVotes(ctx))
	policyErr := rc.updateState(ctx, votes)
	if rc.fsm.MaxTime() == storage.NoTime {
		return policyErr
	}
	age, stalledAge := rc.removalAges(votes)
	byTime, uploads := rc.timeCutoff(age), rc.uploads(votes)
	sizeAwaitsUploads := votes.sizeCutoff() > max(uploads.hold, rc.fsm.Cutoff())
	rc.stall.observe(uploads, sizeAwaitsUploads)
	bySize, purgeErr := rc.purgeFirst(ctx, votes, uploads)
	if policyErr != nil && !votes.disksLow() {
		bySize = storage.NoTime // The policy that could not take effect may free enough space.
	}
	lastDrop, _ := load(rc.fsm, sizeLimitKey)
	// A failure to write a record must not keep the cutoff from freeing disk space.
	sizeErr := rc.recordSizeLimit(ctx, votes, bySize)

	oldest, _ := rc.fsm.StartTime() // Never fails.
	expiredBefore := max(byTime, bySize)
	err := rc.advance(ctx, min(expiredBefore, uploads.hold), uploads)
	cutoff := rc.fsm.Cutoff()
	if cutoff > uploads.position { // Expiry does not count as upload progress.
		rc.stall.Position = rc.uploads(votes).position
	}
	droppedBySize := bySize > byTime && cutoff > oldest
	if droppedBySize {
		rc.logSizeDrop(ctx, votes, lastDrop, oldest, cutoff)
	}
	if err == nil {
		err = rc.force(ctx, votes, rc.timeCutoff(stalledAge), bySize)
	}
	if err == nil {
		err = rc.lower(ctx, votes)
	}
	return errors.Join(err, policyErr, purgeErr, sizeErr, rc.recordStall(ctx))
}

// timeCutoff returns the cutoff for a retention time, or storage.NoTime if nothing expires.
func (rc *controller) timeCutoff(age time.Duration) int64 {
	unlimited := age <= 0 || age == expiry.Forever
	if unlimited || rc.fsm.MaxTime() == storage.NoTime {
		return storage.NoTime
	}
	sure, _ := rc.cluster.Newest() // A sample from the future must not expire the present.
	return min(rc.fsm.MaxTime(), sure.UnixMilli()) - age.Milliseconds()
}

// advance raises the cutoff to want if that is at least cutoffStep higher. Otherwise it repeats the
// current cutoff every cutoffRepeat.
func (rc *controller) advance(ctx context.Context, want int64, u uploads) error {
	have := rc.fsm.Cutoff()
	if want >= have+cutoffStep.Milliseconds() {
		return rc.raise(ctx, want, u)
	}
	if time.Since(rc.lastEntry) < cutoffRepeat {
		return nil
	}
	return rc.proposeCutoff(ctx, entry.EncodeCutoff(have))
}

// raise proposes a cutoff that was derived from u. The entry has no effect if an import is
// committed in between. The next run of the task then takes the import into account.
func (rc *controller) raise(ctx context.Context, to int64, u uploads) error {
	hasBucket := u.hold != math.MaxInt64
	if !hasBucket {
		return rc.proposeCutoff(ctx, entry.EncodeCutoff(to))
	}
	return rc.proposeCutoff(ctx, entry.EncodeGuardedCutoff(entry.GuardedCutoff{To: to, Seen: u.index}))
}

func (rc *controller) proposeCutoff(ctx context.Context, cutoff []byte) error {
	_, err := rc.cluster.Requests.ProposeAsLeader(ctx, cutoff)
	if err == nil {
		rc.lastEntry = time.Now()
	}
	return err
}
