// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// This file has the steps of the walks in which nodes leave, and fall behind.

// The kinds of catch-ups. One catch-up can be of several kinds. Those of the first group are from a
// snapshot.
const (
	anyCatchUp       = "from a snapshot"
	withoutRestart   = "without a restart"
	duringAbsence    = "while another node is absent"
	fromCaughtUpNode = "from the node that caught up last"
	afterLoss        = "after the loss of the log or the disk"
	besideCorruption = "while the leader is corrupt"

	beyondFreeSpace = "with more backlog than free space"
	overBrokenLink  = "with a broken link"
)

// The ways in which a node leaves.
const (
	byPause     = "pause"
	byPartition = "partition"
	byStop      = "stop"
	byKill      = "kill"
	byPowerCut  = "cut the power of"
	byLostLog   = "corrupt the log of"
	byWipe      = "wipe"
)

const (
	// stepsPerCatchUp limits a walk that does not reach its catch-ups. It usually needs a tenth.
	stepsPerCatchUp = 100
	// pastKeptLog is longer than the nodes keep the log for an absent member.
	pastKeptLog = 5 * walkInterval
)

// TestRandomWalkOfAbsences is a walk in which up to two of five nodes are absent at any time. It
// continues until there have been enough catch-ups of each kind.
func TestRandomWalkOfAbsences(t *testing.T) {
	want := map[string]int{
		anyCatchUp: 30, withoutRestart: 15, duringAbsence: 10, fromCaughtUpNode: 10, afterLoss: 2,
		besideCorruption: 4, beyondFreeSpace: 4, overBrokenLink: 2,
	}
	if testing.Short() {
		want = map[string]int{anyCatchUp: 4, withoutRestart: 1, duringAbsence: 1, fromCaughtUpNode: 1}
	}
	for seed := range seeds(t) {
		inWorld(t, seed, 0, func(w *world) {
			r := newWalk(w, false)
			defer r.stop()
			r.start(5)
			// Most faults are only possible while the cluster can lose another node.
			r.absencesUntil(want, slices.Concat(
				r.faultSteps(), times(3, r.floodDuringAbsence), times(2, r.stepsWithCorruptBlock), times(1, r.failOverWhileScraping),
			)...)
			r.checkEndpoint()
		})
	}
}

// absence is a machine that has left.
type absence struct {
	*machine
	how   string
	since time.Time
	loads int64 // The number of its snapshot loads when it left.
	// lostState is whether it has lost its log or its disk. It stays set if a return is interrupted.
	lostState bool
	// backlog is the size of the ballast that it has missed.
	backlog int64
}

func (r *walk) someAbsences() bool {
	r.absencesUntil(map[string]int{anyCatchUp: 1})
	return true
}

// absencesUntil takes random steps until there have been the wanted catch-ups, and then brings all
// nodes back.
func (r *walk) absencesUntil(want map[string]int, more ...walkStep) {
	steps := slices.Concat(
		times(16, r.leave), times(16, r.returnInTurn), times(2, r.returnAll), times(2, r.returnBriefly),
		times(1, r.transferLeadership), times(1, r.idle), times(1, r.burst),
		times(2, func() bool { return pick(r.random, r.dataSteps()...)() }), more,
	)
	clear(r.catchUps)
	for taken := 0; !r.hasReached(want); taken++ {
		require.Less(r, taken, stepsPerCatchUp*want[anyCatchUp], "too few catch-ups: got %v, want %v", r.catchUps, want)
		r.take(pick(r.random, steps...))
	}
	r.take(r.returnAll)
	r.awaitHealthy()
	r.announce("catch-ups: %v", r.catchUps)
	r.call(func(ctx context.Context, p *process) error {
		report, err := p.digests.Digest(ctx, []entry.TimeRange{{Mint: 0, Maxt: r.model.newest}})
		if err == nil && report.Result != consistency.Equal {
			return fmt.Errorf("the result of the consistency check is %q: %+v", report.Result, report.Nodes)
		}
		return err
	})
}

func (r *walk) hasReached(want map[string]int) bool {
	for kind, n := range want {
		if r.catchUps[kind] < n {
			return false
		}
	}
	return true
}

func (r *walk) isAbsent(m *machine) bool {
	return slices.ContainsFunc(r.absent, func(a *absence) bool { return a.machine == m })
}

// usually returns true in four of five calls.
func (r *walk) usually() bool { return r.random.IntN(5) > 0 }

// canLoseNode reports whether the cluster tolerates another fault. A corrupt node may stop at any time.
func (r *walk) canLoseNode() bool {
	faults := len(r.absent)
	if r.corruption != nil {
		faults++
	}
	return faults < len(r.machines)/2
}

// leave takes one or more nodes away, one after the other. The others keep a quorum and keep working.
func (r *walk) leave() bool {
	if !r.canLoseNode() {
		return false
	}
	for more := true; more; more = r.canLoseNode() && r.usually() {
		r.leaveBy(r.someWayToLeave(), pick(r.random, r.runningNodes()...).m)
		r.takeSteps(r.random.IntN(3), r.dataSteps())
	}
	if r.usually() {
		r.writeFor(pastKeptLog)
		r.burst()
	}
	return true
}

func (r *walk) someWayToLeave() string {
	// Other tests restart nodes far more often than they keep an absent one running.
	if r.random.IntN(4) > 0 {
		return pick(r.random, byPause, byPartition)
	}
	return pick(r.random, byStop, byKill, byPowerCut, byLostLog, byWipe)
}

// leaveBy takes m away, and waits until the other nodes serve again.
func (r *walk) leaveBy(how string, m *machine) *absence {
	a := &absence{machine: m, since: time.Now(), loads: r.loadsOf(m).count.Load()}
	r.absent = append(r.absent, a)
	r.takeAway(how, a)
	r.await(func() (err error) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		for _, p := range r.runningNodes() {
			err = errors.Join(err, p.catchUp(ctx))
		}
		return err
	})
	return a
}

func (r *walk) takeAway(how string, a *absence) {
	a.how = how
	r.announce("%s %s", a.how, a.id)
	r.checkIntact(a.running.Load())
	switch a.how {
	case byPause, byPartition:
		r.updateNetwork()
	case byStop:
		a.stop()
	case byKill, byPowerCut:
		a.kill(a.how == byPowerCut)
	case byLostLog:
		a.kill(false)
		r.corruptLog(a.machine)
		a.lostState = true
	case byWipe:
		a.kill(false)
		r.giveEmptyDisk(a.machine)
		a.lostState = true
	}
}

// updateNetwork disconnects the paused and the partitioned nodes and the broken link, and connects
// all others. The connections of a paused node hang and later deliver their data, whereas a partition
// resets them.
func (r *walk) updateNetwork() {
	by := map[string][]*machine{}
	for _, a := range r.absent {
		by[a.how] = append(by[a.how], a.machine)
	}
	hanging, reset := r.flowsAround(by[byPause]...), r.flowsAround(by[byPartition]...)
	if r.link != nil {
		hanging, reset = append(hanging, r.link.hanging...), append(reset, r.link.reset...)
	}
	r.net.SetFirewall(hanging...)
	r.net.Cut(true, reset...)
}

// corruptLog overwrites the start of each log segment of a machine that is down.
func (r *walk) corruptLog(m *machine) {
	segments, err := filepath.Glob(filepath.Join(m.dir, "raft", "wal", "*.wal"))
	require.NoError(r, err)
	require.NotEmpty(r, segments, "the log of %s", m.id)
	for _, name := range segments {
		data, err := os.ReadFile(name)
		require.NoError(r, err)
		copy(data, slices.Repeat([]byte("corrupt "), 512))
		require.NoError(r, os.WriteFile(name, data, 0o644))
	}
	r.corruptLogs[m] = m.starts + 1
}

// burst writes so many entries that the nodes truncate the log that an absent node needs. They keep
// 256 entries and the log since their older snapshot, and take at most one snapshot per second.
func (r *walk) burst() bool {
	const parts, entriesPerPart, interval = 9, 36, 300 * time.Millisecond
	r.announce("write a burst")
	// The memtable then spans over two hours, so the burst ends up partly in blocks.
	r.writeFew(7 * walkInterval)
	for range parts {
		r.writeFew(0)
		r.call(func(_ context.Context, p *process) error {
			var commits errgroup.Group
			for range entriesPerPart {
				commits.Go(func() error { return p.commit(time.Minute) })
			}
			return commits.Wait()
		})
		time.Sleep(interval)
	}
	time.Sleep(time.Second)
	return true
}

func (r *walk) idle() bool {
	d := upTo(r.random, 40*time.Second).Round(time.Millisecond)
	r.announce("idle for %s", d)
	time.Sleep(d)
	return true
}

func (r *walk) transferLeadership() bool {
	r.makeLeader(pick(r.random, r.runningNodes()...))
	return true
}

func (r *walk) makeLeader(p *process) {
	r.announce("transfer the leadership to %s", p.m.id)
	// The leader rejects a node until its report shows that it has recovered.
	r.await(func() error { return p.cluster.Failover.TransferLeadership(r.Context(), p.m.id) })
}
