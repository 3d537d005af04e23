// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// nextLevel is not entry.Level, because this version may not add a level.
const nextLevel = entry.LevelPreviousRelease + 1

// TestRollingUpgrade upgrades a cluster from the level of the previous release. Each upgraded node
// gets a policy file at once, and clients keep posting rule groups. The level must not rise while an
// old node is a member, even if it is down, because that node could not apply the log. The old nodes
// run today's code at a lower level; test/upgrade uses the released binary.
func TestRollingUpgrade(t *testing.T) {
	for seed := range seeds(t) {
		inWorld(t, seed, 3*len(upgradeFaults), (*world).runUpgrade)
	}
}

// upgradeFaults are injected after each node's upgrade, in random order. last is the machine that
// is upgraded last.
var upgradeFaults = []func(s *injection, last *machine){
	func(s *injection, _ *machine) { s.leader.kill(s.rng.IntN(2) == 0) },
	func(s *injection, _ *machine) { s.leader.kill(false); s.followers[0].kill(true) },
	func(s *injection, _ *machine) { s.cut(s.randomFlows()) },
	func(_ *injection, last *machine) { last.stop() },
}

func (w *world) runUpgrade() {
	w.firstLevel = entry.LevelPreviousRelease
	r, stop := w.startPolicyRun()
	defer stop()
	w.awaitHealthy()
	r.writeToNow()

	rng := w.rng(12, 0)
	order, policy := rng.Perm(3), policyFiles[1+rng.IntN(len(policyFiles)-1)]
	last := w.machines[order[2]]
	editor := &ruleEditor{w: w, name: "early", unknown: map[int]bool{}}
	for step, i := range order {
		m := w.machines[i]
		m.stop()
		m.formatLevel = nextLevel
		m.setPolicy(policy)
		if step == 1 { // A majority has the policy.
			r.mu.Lock()
			r.possible = append(r.possible, m.policy.Load().WithDefault(usualRetention))
			r.mu.Unlock()
		}
		m.start()
		w.injectUpgradeFaults(w.rng(13, step), editor, last)
		want := entry.LevelPreviousRelease
		if m == last {
			want = nextLevel
		}
		w.must(func(_ context.Context, p *process) error {
			require.EqualValues(w, want, p.fsm.Settings().MinVersion)
			return nil
		})
	}
	require.Positive(w, editor.writes)
	r.converge()
	const version = 1 << 20
	editor.settle(version)
	time.Sleep(10 * time.Minute)
	editor.checkEvaluated(w.compareNodes(), version)
}

// injectUpgradeFaults injects all of upgradeFaults while the editor runs, and lets the cluster
// recover.
func (w *world) injectUpgradeFaults(rng *rand.Rand, editor *ruleEditor, last *machine) {
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	edits := w.rng(14, rng.IntN(1<<20))
	wait.Go(func() { editor.run(ctx, edits) })
	for _, i := range rng.Perm(len(upgradeFaults)) {
		w.awaitHealthy()
		s := &injection{w: w, rng: rng}
		s.findLeader()
		upgradeFaults[i](s, last)
		time.Sleep(time.Minute + upTo(rng, time.Minute))
		w.repair()
	}
	w.awaitHealthy()
	time.Sleep(time.Minute)
}
