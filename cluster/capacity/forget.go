// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	forgetInterval = time.Second
	// maxIdle is how long a series is kept after its last sample. Prometheus keeps it for one to
	// three hours.
	maxIdle = time.Hour
	// forgetStep is how far the newest sample must advance between two searches for idle series.
	// Close to the limit, urgentForgetStep applies instead.
	forgetStep, urgentForgetStep = 10 * time.Minute, time.Minute
	// urgentLevel is the fraction of the series limit from which room is scarce.
	urgentLevel = 0.5
	// reclaimBackoff is the least time between two reclaims of an offender's series. An offender
	// that sends in bursts could otherwise fill the disks with a whole limit of series each minute.
	reclaimBackoff = 10 * time.Minute
	// maxTracked bounds the offenders that the leader remembers.
	maxTracked = 256
)

// forgetter is the leader task that has the cluster forget series: all that have been idle for
// maxIdle, and much sooner those of an offender that has stopped.
type forgetter struct {
	cluster node
	fsm     *fsm.FSM

	maxTime   int64     // The newest timestamp of any sample,
	maxTimeAt time.Time // and when it was first seen.

	idleBefore int64                      // The threshold of the last search for idle series.
	offenders  map[fsm.Offender]bool      // The offenders that were active and await a reclaim.
	reclaimed  map[fsm.Offender]time.Time // Entries expire after reclaimBackoff.
	planned    []plannedForget
}

// plannedForget is an entry that waits until remote write has sent the log up to index. The log
// refers to series by ID, so their samples can no longer be sent once they are forgotten.
type plannedForget struct {
	entry.Forget
	index    uint64
	narrowed func() entry.Forget // See fsm.FSM.DeferForget.
	idle     bool                // It is for series that exceeded maxIdle, rather than for an offender.
}

func newForgetter(n node, f *fsm.FSM) *forgetter {
	return &forgetter{
		cluster: n, fsm: f, maxTime: storage.NoTime, idleBefore: storage.NoTime,
		offenders: map[fsm.Offender]bool{}, reclaimed: map[fsm.Offender]time.Time{},
	}
}

func (fg *forgetter) run(ctx context.Context) error {
	maxTime := fg.fsm.MaxTime()
	if maxTime == storage.NoTime {
		return nil
	}
	sure, _ := fg.cluster.Newest() // A sample from the future must not make the present look idle.
	if maxTime != fg.maxTime {
		fg.maxTime, fg.maxTimeAt = maxTime, time.Now()
	}
	fg.planIdle(min(maxTime, sure.UnixMilli()))
	// Time goes on even if the offender was the only sender.
	fg.planReclaims(min(maxTime+time.Since(fg.maxTimeAt).Milliseconds(), sure.UnixMilli()))
	return fg.propose(ctx)
}

func (fg *forgetter) planIdle(now int64) {
	before, step := now-maxIdle.Milliseconds(), forgetStep
	if fg.fsm.SeriesLevel() >= urgentLevel {
		step = urgentForgetStep
	}
	fg.idleBefore = min(fg.idleBefore, before) // The clocks may have been set back.
	tooSoon := before < fg.idleBefore+step.Milliseconds()
	isForIdle := func(p plannedForget) bool { return p.idle }
	if tooSoon || slices.ContainsFunc(fg.planned, isForIdle) {
		return
	}
	fg.idleBefore = before
	if fg.fsm.HasIdleSeries(before) {
		fg.plan(entry.Forget{Before: before}, true)
	}
}

// planReclaims plans to forget the ended series of each offender that no node is rejecting any
// more. While it is still being rejected, it would only fill the room again.
func (fg *forgetter) planReclaims(now int64) {
	active := fg.fsm.Offenders()
	for _, report := range fg.cluster.Roster.Reports() {
		active = append(active, protocol.SeriesOffendersAttr.Get(report).Or(nil)...)
	}
	for _, o := range active {
		o.Label, o.Target = "", "" // A reclaim ignores them, so they must not earn another one.
		if len(fg.offenders) < maxTracked {
			fg.offenders[o] = true
		}
	}
	maps.DeleteFunc(fg.reclaimed, func(_ fsm.Offender, at time.Time) bool { return time.Since(at) >= reclaimBackoff })
	for o := range fg.offenders {
		_, recent := fg.reclaimed[o]
		if recent || slices.ContainsFunc(active, o.Overlaps) {
			continue
		}
		delete(fg.offenders, o)
		// The series may just have a long interval. They must fit again if they return.
		x := entry.Forget{Before: now - reclaimIdle.Milliseconds(), Job: o.Job, Metric: o.Metric}
		level := fg.fsm.SeriesLevel()
		if level < urgentLevel || len(fg.planned) >= maxTracked {
			continue
		}
		freesCapacity := fg.fsm.SeriesLevelAfter(x) < min(level, 1)
		if freesCapacity {
			fg.reclaimed[o] = time.Now()
			fg.plan(x, false)
		}
	}
}

// reclaimIdle is how long a series of a stopped offender must have been idle. It is a bit less than
// the time since the last rejection, so that it covers the samples that were sent with that.
const reclaimIdle = fsm.OffenderTTL - 5*time.Second

func (fg *forgetter) plan(x entry.Forget, idle bool) {
	narrowed := fg.fsm.DeferForget(x)
	index, _ := fg.fsm.Applied()
	fg.planned = append(fg.planned, plannedForget{x, index, narrowed, idle})
}

// propose proposes the planned entries that are due. At the series limit, they do not wait for remote
// write, because an endpoint that is down must not stop ingestion.
func (fg *forgetter) propose(ctx context.Context) (err error) {
	sent, sending := fg.fsm.MinSendPosition()
	fg.planned = slices.DeleteFunc(fg.planned, func(p plannedForget) bool {
		waits := sending && fg.fsm.SeriesLevel() < 1-fsm.SeriesReserve
		// The position of a dead endpoint never moves, but the log gives its entries up.
		unsent := sent < p.index && fg.cluster.FirstLogIndex() <= p.index
		if err != nil || waits && unsent {
			return false
		}
		if waits && sent >= p.index {
			p.Forget = p.narrowed()
		}
		_, err = fg.cluster.Requests.ProposeAsLeader(ctx, entry.EncodeForget(p.Forget))
		return err == nil
	})
	return err
}
