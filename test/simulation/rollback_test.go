// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// rollbackRounds is the number of disk rollbacks in one run.
const rollbackRounds = 6

// TestDisksGoBack rolls one, two or all three machines back to earlier states, as a restore of VM
// snapshots does, while other machines are down or partitioned. Acknowledged writes may be lost
// then. But no matter which node is elected, the nodes must agree on the remaining data and accept
// new writes.
func TestDisksGoBack(t *testing.T) {
	for seed := range seeds(t) {
		inWorld(t, seed, rollbackRounds, func(w *world) {
			x := &weather{w: w}
			defer x.serve()()
			w.rollbacks = true
			w.startCluster()
			defer w.stopAll()
			w.awaitHealthy()
			saved := map[*machine]string{}
			for round := range rollbackRounds {
				w.rollbackRound(w.rng(4, round), round, saved)
				if w.Failed() {
					return
				}
			}
		})
	}
}

// rollbackRound saves the disks at different times, and then rolls some of them back.
func (w *world) rollbackRound(rng *rand.Rand, round int, saved map[*machine]string) {
	for i, m := range w.machines {
		if round == 0 || rng.IntN(2) == 0 {
			saved[m] = m.save(fmt.Sprintf("saved-%d-%d", round, i))
		}
		w.write(rng, 100*round+i, 1+rng.IntN(60))
	}
	order := rng.Perm(3)
	back, others := order[:1+rng.IntN(3)], order[1:]
	third := w.machines[order[2]]
	// During the rollback, the third machine keeps running (0), is stopped (1), is partitioned (2),
	// or is partitioned and has entries that the others lack (3).
	mode := rng.IntN(4)
	w.Logf("%s%s%d roll back the disks of %v, third machine in mode %d", time.Now().Format(time.TimeOnly), faultMark, round, back, mode)
	switch {
	case len(back) == 3:
	case mode == 1:
		third.stop()
	case mode > 1:
		for _, i := range order[:2] {
			w.net.Cut(mode == 2, both(third, w.machines[i])...)
		}
	}
	if mode == 3 { // These writes need the third machine for a quorum.
		w.net.Cut(false)
		w.machines[others[0]].kill(false)
		w.write(rng, 100*round+10, 1+rng.IntN(60))
		w.net.Cut(false, append(both(third, w.machines[order[0]]), both(third, w.machines[order[1]])...)...)
	}
	for _, i := range back {
		m := w.machines[i]
		if m.running.Load() != nil {
			m.kill(false)
		}
		m.dir = filepath.Join(w.dir, fmt.Sprintf("%s-back-%d", m.id, round))
		if err := os.CopyFS(m.dir, os.DirFS(saved[m])); err != nil {
			w.Fatal(err)
		}
	}
	for _, i := range order[:2] {
		if m := w.machines[i]; m.running.Load() == nil {
			m.start()
		}
	}
	w.write(rng, 100*round+20, 1+rng.IntN(60)) // The restarted nodes may form a quorum.
	w.repair()
	w.awaitHealthy()
	// After a brief partition, a node looks healthy until it has contacted the leader.
	time.Sleep(2 * time.Second)
	w.awaitHealthy()
	r := &register{number: 100*round + 30}
	if !w.write(rng, r.number, 10) {
		w.Errorf("writes fail although all nodes are healthy")
	}
	if n := len(w.compareNodes()[r.labels().String()]); n != 10 {
		w.Errorf("found %d of the 10 samples that were written while all nodes were healthy", n)
	}
}

// save copies the data directory of a running machine and returns the path of the copy.
func (m *machine) save(name string) string {
	dir := filepath.Join(m.w.dir, name)
	synctest.Wait() // Make sure that no goroutine is in a system call.
	if err := os.CopyFS(dir, os.DirFS(m.dir)); err != nil {
		m.w.Fatal(err)
	}
	return dir
}

// write appends samples to a series through random nodes, each in its own log entry. It reports
// whether all were acknowledged within 20 seconds.
func (w *world) write(rng *rand.Rand, number, samples int) bool {
	ctx, cancel := context.WithTimeout(w.Context(), 20*time.Second)
	defer cancel()
	r := &register{number: number, base: time.Now().UnixMilli()}
	for v := range int64(samples) {
		for {
			err := w.machines[rng.IntN(3)].use(func(p *process) error { return p.append(ctx, r, v+1) })
			if err == nil {
				break
			}
			if pause(ctx, 50*time.Millisecond); ctx.Err() != nil {
				return false
			}
		}
	}
	return true
}
