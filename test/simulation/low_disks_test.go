// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	minFree = 1 << 20
	// lowDiskStep is long enough for the alert of TestLowDisks to fire or resolve.
	lowDiskStep = 90 * time.Second
)

// shortage is a phase of TestLowDisks.
type shortage struct {
	disks int   // how many machines are short of space
	free  int64 // free bytes on each of them
}

// lowDiskEvents are the faults that can happen in the middle of a shortage.
var lowDiskEvents = []struct {
	name string
	do   func(m *machine)
}{
	{"nothing", func(*machine) {}},
	{"stop", (*machine).stop},
	{"kill", func(m *machine) { m.kill(false) }},
}

// TestLowDisks makes every number of disks low, and critical, in the order of a seed. It has its own
// runs, so that it does not change the faults of the seeds of TestLives. The short form has only
// the phases that affect all disks.
func TestLowDisks(t *testing.T) {
	for seed := range seeds(t) {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprintf("seed=%d,nodes=%d", seed, nodes), func(t *testing.T) {
				inWorld(t, seed, 2*nodes, func(w *world) { runLowDisks(w, nodes) })
			})
		}
	}
}

func runLowDisks(w *world, nodes int) {
	x := &weather{w: w}
	defer x.serve()()
	defer w.startFleet(fleetJobs)()
	// With a short range, a rule that runs without new samples resolves its alert within a step.
	require.NoError(w, os.WriteFile(w.rulePath(), []byte(strings.Replace(ruleFile, "[10m]", "[1m]", 1)), 0o644))
	w.config = configuration(w.rulePath())
	w.startNodes(nodes)
	defer w.stopAll()
	w.awaitHealthy()
	l := startLoad(w, 2, nodes)
	defer l.finish()
	x.toggle()
	time.Sleep(lowDiskStep)

	var phases []shortage
	rng := w.rng(12, 0)
	fewest := 1
	if testing.Short() {
		fewest = nodes
	}
	for disks := fewest; disks <= nodes; disks++ {
		critical := []int64{0, minFree / 4}[rng.IntN(2)]
		phases = append(phases, shortage{disks, minFree * 7 / 8}, shortage{disks, critical})
	}
	for _, i := range rng.Perm(len(phases)) {
		begin := time.Now()
		phases[i].play(x, l, i)
		w.fleet.declare(begin, arbitrary, nil)
		if w.Failed() {
			return
		}
	}
	l.finish()
	x.toggle()
	time.Sleep(lowDiskStep)
	final := w.compareNodes()
	x.checkAlerts()
	x.checkSeries(final)
	maps.DeleteFunc(final, func(key string, _ []sample) bool { return !strings.HasPrefix(key, `{__name__="register"`) })
	l.check(final)
}

// play begins during a storm, whose alert must keep firing. Before the disks have space again, that
// alert must end, and the next storm must page.
func (s shortage) play(x *weather, l *load, phase int) {
	w, rng := x.w, x.w.rng(13, phase)
	sleepUpTo(rng, scrapeInterval)
	var ids []string
	for _, i := range rng.Perm(len(w.machines))[:s.disks] {
		w.machines[i].freeBytes.Store(&s.free)
		ids = append(ids, w.machines[i].id)
	}
	event, victim := lowDiskEvents[rng.IntN(len(lowDiskEvents))], w.machines[rng.IntN(len(w.machines))]
	w.Logf("%s%s%d bytes free on %v, then %s on %s", time.Now().Format(time.TimeOnly), faultMark, s.free, ids, event.name, victim.id)
	quorumHasSpace := 2*s.disks < len(w.machines)
	noteQuorumLoss := func() {
		if !quorumHasSpace {
			w.quorumLosses = append(w.quorumLosses, time.Now())
		}
	}
	noteQuorumLoss()
	time.Sleep(lowDiskStep)
	s.checkService(w, quorumHasSpace)

	x.toggle()
	time.Sleep(lowDiskStep)
	ended := x.lastStorm()
	if !ended.resolved {
		// An island leaves the resolution of an older alert to the Alertmanager's timeout.
		require.False(w, quorumHasSpace, "the alert was not resolved")
		time.Sleep(time.Until(ended.until))
		require.Equal(w, ended.until, x.lastStorm().until, "the alert keeps firing after its storm")
	}
	event.do(victim)
	if victim.running.Load() == nil && !quorumHasSpace {
		w.allDisksFull = append(w.allDisksFull, time.Now()) // The samples in memory are lost.
	}
	w.restartStopped()
	x.toggle()
	time.Sleep(islandAfter + lowDiskStep)
	require.Equal(w, 1, x.lastStorm().pages, "pages for a storm that began during the shortage")

	noteQuorumLoss()
	w.repair()
	w.awaitProgress()
	w.awaitHealthy()
	acknowledged := l.writes.Load() - l.unknown.Load()
	time.Sleep(2 * scrapeInterval)
	require.Greater(w, l.writes.Load()-l.unknown.Load(), acknowledged, "writes have not resumed")
}

// checkService checks that the nodes are ready and serve linearizable reads, except for a lone
// low node, which must be unready. It expects nothing if a majority is critical and cannot commit.
func (s shortage) checkService(w *world, quorumHasSpace bool) {
	if !quorumHasSpace && s.free < minFree/2 {
		return
	}
	ctx, cancel := context.WithTimeout(w.Context(), clientTimeout)
	defer cancel()
	for _, m := range w.machines {
		p := m.running.Load()
		if quorumHasSpace && m.freeBytes.Load() != nil {
			require.Error(w, p.cluster.Ready(), m.id)
			continue
		}
		require.NoError(w, p.cluster.Ready(), m.id)
		require.NoError(w, p.catchUp(ctx), m.id)
	}
}

func (x *weather) lastStorm() storm {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.storms[len(x.storms)-1]
}
