// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
)

// This file has the steps of the walks in which absent nodes return, and catch up.

// readyPoll is how often a returning node is asked whether it is ready.
const readyPoll = 20 * time.Millisecond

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
	r.takeAway(r.someWayToLeave(), a)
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
	r.updateNetwork()
	if a.running.Load() == nil {
		a.start()
	}
}

// bringBack ends the absences, and checks each node at the moment at which it is first ready.
// Some returns meet a corrupt block or a broken link.
func (r *walk) bringBack(returning ...*absence) {
	kinds := r.obstructReturn(returning[0])
	how := map[*absence]string{}
	for _, a := range returning {
		how[a] = a.how
		if r.exceedsFreeSpace(a) {
			r.catchUps[beyondFreeSpace]++
			kinds = append(kinds, beyondFreeSpace)
		}
		r.reconnect(a)
	}
	start, keepsWriting := time.Now(), r.random.IntN(3) == 0
	written := start
	for waiting := slices.Clone(returning); len(waiting) > 0; time.Sleep(readyPoll) {
		r.restartCorruptNode()
		r.checkDisks()
		if time.Since(start) > recoveryTimeout {
			r.Fatalf("%s is not ready %s after its return %s: %v",
				waiting[0].id, recoveryTimeout, strings.Join(kinds, " and "), waiting[0].running.Load().cluster.Ready())
		}
		if keepsWriting && time.Since(written) > 2*time.Second {
			r.scrape()
			written = time.Now()
		}
		waiting = slices.DeleteFunc(waiting, func(a *absence) bool { return r.checkIfReady(a.running.Load(), written) })
	}
	for _, a := range returning {
		// Until the node votes again, the cluster cannot lose another one in its place.
		r.await(a.running.Load().cluster.Recovering)
		r.countCatchUp(a, how[a], kinds)
	}
	r.absent = slices.DeleteFunc(r.absent, func(a *absence) bool { return slices.Contains(returning, a) })
	if r.link != nil {
		r.catchUps[overBrokenLink]++
		r.repairLink()
	}
	r.awaitRepair()
}

// obstructReturn sometimes adds a fault that a node must get around when it returns. It returns the
// resulting kinds of the catch-up.
func (r *walk) obstructReturn(a *absence) (kinds []string) {
	p, dice := r.usuallyLeader(), r.random.IntN(8)
	switch {
	case r.corruption != nil:
	case dice == 0 && !a.lostState: // To rejoin safely, such a node may need the term of every other one.
		r.breakLink(p.m, a.machine)
		return []string{overBrokenLink}
	case dice <= 2:
		r.corruptBlock(p)
	}
	if r.corruption != nil && r.corruption.running.Load().cluster.Roster.IsLeader() {
		return []string{besideCorruption}
	}
	return nil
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
	mayLag := p.cluster.Requests.Staleness() >= time.Since(written)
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
func (r *walk) countCatchUp(a *absence, how string, kinds []string) {
	loads := r.loadsOf(a.machine)
	loads.duration.Store(0)
	loads.fillsDisk.Store(false)
	if loads.count.Load() == a.loads {
		return
	}
	leader, _ := a.running.Load().cluster.Roster.Leader()
	for kind, applies := range map[string]bool{
		anyCatchUp:       true,
		withoutRestart:   how == byPause || how == byPartition,
		duringAbsence:    len(r.absent) > 1,
		fromCaughtUpNode: leader == r.caughtUpLast,
		afterLoss:        how == byLostLog || how == byWipe,
		besideCorruption: slices.Contains(kinds, besideCorruption),
	} {
		if applies {
			r.catchUps[kind]++
		}
	}
	r.caughtUpLast = a.id
}
