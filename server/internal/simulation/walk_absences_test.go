// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// This file has the steps of the walks in which nodes leave, and catch up when they return.

// The kinds of catch-ups from a snapshot. One catch-up can be of several kinds.
const (
	anyCatchUp       = "from a snapshot"
	withoutRestart   = "without a restart"
	duringAbsence    = "while another node is absent"
	fromCaughtUpNode = "from the node that caught up last"
	afterLoss        = "after the loss of the log or the disk"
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
	// readyPoll is how often a returning node is asked whether it is ready.
	readyPoll = 20 * time.Millisecond
)

// TestRandomWalkOfAbsences is a walk in which up to two of five nodes are absent at any time. It
// continues until there have been enough catch-ups of each kind.
func TestRandomWalkOfAbsences(t *testing.T) {
	want := map[string]int{anyCatchUp: 30, withoutRestart: 15, duringAbsence: 10, fromCaughtUpNode: 10, afterLoss: 2}
	if testing.Short() {
		want = map[string]int{anyCatchUp: 4, withoutRestart: 1, duringAbsence: 1, fromCaughtUpNode: 1}
	}
	for seed := range seeds(t) {
		inWorld(t, seed, 0, func(w *world) {
			r := newWalk(w, false)
			defer r.stopAll()
			r.replaceCluster(5, r.flags(nil), r.usual.inPolicyFile())
			r.writeFor(day)
			r.absencesUntil(want)
		})
	}
}

// absence is a machine that has left.
type absence struct {
	*machine
	how   string
	loads int64 // The number of its snapshot loads when it left.
}

// snapshotLoads controls and counts the loads of other nodes' snapshots on one machine.
type snapshotLoads struct {
	duration atomic.Int64
	// fillsDisk makes the disk low during a load, when it holds both the old and the new blocks. The
	// node then tries to free space, as it always does if the blocks have a realistic size.
	fillsDisk atomic.Bool
	count     atomic.Int64
}

func (r *walk) loadsOf(m *machine) *snapshotLoads {
	l, _ := r.loads.LoadOrStore(m, &snapshotLoads{})
	return l.(*snapshotLoads)
}

// begin takes as long as a load on p.
func (l *snapshotLoads) begin(p *process) {
	l.count.Add(1)
	if l.fillsDisk.Swap(false) {
		p.m.freeBytes.Store(new(int64(minFree * 9 / 10)))
		defer p.m.freeBytes.Store(nil)
	}
	time.Sleep(time.Duration(l.duration.Swap(0)))
}

func (r *walk) someAbsences() bool {
	r.absencesUntil(map[string]int{anyCatchUp: 1})
	return true
}

// absencesUntil takes random steps until there have been the wanted catch-ups, and then brings all
// nodes back.
func (r *walk) absencesUntil(want map[string]int) {
	steps := slices.Concat(
		times(16, r.leave), times(16, r.returnInTurn), times(2, r.returnAll), times(2, r.returnBriefly),
		times(1, r.transferLeadership), times(1, r.idle), times(1, r.burst),
		times(2, func() bool { return pick(r.random, r.dataSteps()...)() }),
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
		if err == nil && report.Result != digest.Equal {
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

func (r *walk) canLoseNode() bool { return len(r.absent) < len(r.machines)/2 }

// leave takes one or more nodes away, one after the other. The others keep a quorum and keep working.
func (r *walk) leave() bool {
	if !r.canLoseNode() {
		return false
	}
	for more := true; more; more = r.canLoseNode() && r.usually() {
		r.leaveOne()
		r.takeSteps(r.random.IntN(3), r.dataSteps())
	}
	if r.usually() {
		r.burst()
	}
	return true
}

func (r *walk) leaveOne() {
	m := pick(r.random, r.runningNodes()...).m
	a := &absence{machine: m, loads: r.loadsOf(m).count.Load()}
	r.absent = append(r.absent, a)
	r.takeAway(a)
	r.within(recoveryTimeout, func() (err error) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		for _, p := range r.runningNodes() {
			err = errors.Join(err, p.catchUp(ctx))
		}
		return err
	})
}

func (r *walk) takeAway(a *absence) {
	// Other tests restart nodes far more often than they keep an absent one running.
	a.how = pick(r.random, byPause, byPartition)
	if r.random.IntN(4) == 0 {
		a.how = pick(r.random, byStop, byKill, byPowerCut, byLostLog, byWipe)
	}
	r.announce("%s %s", a.how, a.id)
	r.checkIntact(a.running.Load())
	switch a.how {
	case byPause, byPartition:
		r.disconnectAbsent()
	case byStop:
		a.stop()
	case byKill, byPowerCut:
		a.kill(a.how == byPowerCut)
	case byLostLog:
		a.kill(false)
		r.corruptLog(a.machine)
	case byWipe:
		a.kill(false)
		r.giveEmptyDisk(a.machine)
	}
}

// disconnectAbsent disconnects the paused and the partitioned nodes, and connects all others. The
// connections of a paused node hang and later deliver their data, whereas a partition resets them.
func (r *walk) disconnectAbsent() {
	by := map[string][]*machine{}
	for _, a := range r.absent {
		by[a.how] = append(by[a.how], a.machine)
	}
	r.net.SetFirewall(r.flowsAround(by[byPause]...)...)
	r.net.Cut(true, r.flowsAround(by[byPartition]...)...)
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
	r.within(recoveryTimeout, func() error { return p.cluster.TransferLeadership(r.Context(), p.m.id) })
}

// returnInTurn brings one or more nodes back, one after the other. Most of them become the leader,
// because a node's own queries do not show whether it can pass on what it has just received.
func (r *walk) returnInTurn() bool {
	if len(r.absent) == 0 {
		return false
	}
	for more := true; more; more = len(r.absent) > 0 && r.usually() {
		a := r.absent[0] // Absent the longest.
		if !r.usually() {
			a = pick(r.random, r.absent...)
		}
		r.bringBack(a)
		if r.usually() {
			r.makeLeader(a.running.Load())
		}
	}
	return true
}

func (r *walk) returnAll() bool {
	if len(r.absent) == 0 {
		return false
	}
	r.bringBack(slices.Clone(r.absent)...)
	return true
}

// returnBriefly interrupts a catch-up at a random moment.
func (r *walk) returnBriefly() bool {
	if len(r.absent) == 0 {
		return false
	}
	a := pick(r.random, r.absent...)
	r.reconnect(a)
	time.Sleep(upTo(r.random, 25*time.Second))
	r.takeAway(a)
	return true
}

// reconnect lets an absent node begin its catch-up.
func (r *walk) reconnect(a *absence) {
	duration := pick(r.random, 0, 2*time.Second, 6*time.Second, 6*time.Second, 6*time.Second, 12*time.Second)
	fillsDisk := r.usually()
	r.announce("bring back %s (a load takes %s, and fills the disk: %t)", a.id, duration, fillsDisk)
	loads := r.loadsOf(a.machine)
	loads.duration.Store(int64(duration))
	loads.fillsDisk.Store(fillsDisk)
	a.how = ""
	r.disconnectAbsent()
	if a.running.Load() == nil {
		a.start()
	}
}

// bringBack ends the absences, and checks each node at the moment at which it is first ready.
func (r *walk) bringBack(returning ...*absence) {
	how := map[*absence]string{}
	for _, a := range returning {
		how[a] = a.how
		r.reconnect(a)
	}
	start, keepsWriting := time.Now(), r.random.IntN(3) == 0
	written := start
	for waiting := slices.Clone(returning); len(waiting) > 0; time.Sleep(readyPoll) {
		require.Less(r, time.Since(start), recoveryTimeout, "%s is not ready: %v", waiting[0].id, waiting[0].running.Load().cluster.Ready())
		if keepsWriting && time.Since(written) > 2*time.Second {
			r.writeFew(0)
			written = time.Now()
		}
		waiting = slices.DeleteFunc(waiting, func(a *absence) bool { return r.checkIfReady(a.running.Load(), written) })
	}
	for _, a := range returning {
		// Until the node votes again, the cluster cannot lose another one in its place.
		r.within(recoveryTimeout, a.running.Load().cluster.Recovering)
		r.countCatchUp(a, how[a])
	}
	r.absent = slices.DeleteFunc(r.absent, func(a *absence) bool { return slices.Contains(returning, a) })
}

// checkIfReady reports whether p is ready, and requires that it then has all samples, the last of
// which were acknowledged by the time written.
func (r *walk) checkIfReady(p *process, written time.Time) bool {
	require.NoError(r, p.m.fatalError(), "%s has exited", p.m.id)
	if p.cluster.Ready() != nil || p.island.Notice() != "" {
		return false
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	// A ready node may lag by its staleness, and only then needs a linearizable read.
	mayLag := p.cluster.Staleness() >= time.Since(written)
	if mayLag && p.catchUp(ctx) != nil {
		return false
	}
	got, err := readPoints(r.Context(), p.longTerm.Queryable)
	if err == nil {
		err = r.model.check(got, math.MinInt64)
	}
	if !errors.Is(err, errNotHiddenYet) {
		require.NoError(r, err, "%s is ready", p.m.id)
	}
	return true
}

// countCatchUp records the kinds of the catch-up with which an absence has ended.
func (r *walk) countCatchUp(a *absence, how string) {
	loads := r.loadsOf(a.machine)
	loads.duration.Store(0)
	loads.fillsDisk.Store(false)
	if loads.count.Load() == a.loads {
		return
	}
	leader, _ := a.running.Load().cluster.Leader()
	for kind, applies := range map[string]bool{
		anyCatchUp:       true,
		withoutRestart:   how == byPause || how == byPartition,
		duringAbsence:    len(r.absent) > 1,
		fromCaughtUpNode: leader == r.caughtUpLast,
		afterLoss:        how == byLostLog || how == byWipe,
	} {
		if applies {
			r.catchUps[kind]++
		}
	}
	r.caughtUpLast = a.id
}
