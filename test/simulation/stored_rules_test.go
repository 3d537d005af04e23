// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// TestStoredRules runs a cluster without rule files, in which clients keep changing stored groups
// through random nodes. The rules of ruleFile are stored too, so the usual invariants apply: "tick"
// is in a group that never changes and must miss no evaluation, and "Storm" is in a group that is
// edited all the time and must page once per storm.
func TestStoredRules(t *testing.T) {
	for _, c := range []struct {
		name, outages string
		faults        int
	}{{"failovers", "", 50}, {"outages", "yes", 5}} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv(envOutages, c.outages)
			for seed := range seeds(t) {
				inWorld(t, seed, c.faults, func(w *world) { w.runRuleChanges(c.faults) })
			}
		})
	}
}

func (w *world) runRuleChanges(faults int) {
	x := &weather{w: w}
	defer x.serve()()
	defer w.startFleet(fleetJobs)()
	w.config = configuration(filepath.Join(w.dir, "no-rule-files", "*"))
	w.startCluster()
	defer w.stopAll()
	w.awaitHealthy()
	editors := []*ruleEditor{
		{name: "weather", fixed: "{alert: Storm, expr: 'max(last_over_time(storm[10m])) == 1', for: 30s},"},
		{name: "a/b", deletes: true},
		{name: "c", deletes: true},
		{name: "clock", fixed: "{record: tick, expr: time()},"},
	}
	for _, e := range editors {
		e.w, e.unknown = w, map[int]bool{}
	}
	w.checkFirstEvaluation(editors)
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	x.toggle()
	wait.Go(func() { x.run(ctx, w.rng(3, 0)) })
	for i, e := range editors[:3] {
		wait.Go(func() { e.run(ctx, w.rng(44, i)) })
	}
	for i := 0; i < faults && !w.Failed(); i++ {
		w.injectFault(i)
	}
	w.awaitProgress()
	w.awaitHealthy()
	cancel()
	wait.Wait()
	final := []int{1 << 20, 0, 1<<20 + 1}
	for i, version := range final {
		editors[i].settle(version)
	}
	time.Sleep(3*scrapeInterval + time.Second) // Stale markers follow after two intervals.
	series := w.compareNodes()
	for i, version := range final {
		editors[i].checkEvaluated(series, version)
	}
	x.finish()
	x.checkAlerts()
	x.checkSeries(w.compareNodes())
}

// checkFirstEvaluation creates the groups through a follower, and checks that they are evaluated
// within one interval.
func (w *world) checkFirstEvaluation(editors []*ruleEditor) {
	time.Sleep(time.Minute) // Let the leader start its ruler, and raise the format level.
	s := &injection{w: w, rng: w.rng(45, 0)}
	s.findLeader()
	for _, e := range editors {
		if err := e.write(s.followers[0], 1); err != nil {
			w.Fatal(err)
		}
	}
	time.Sleep(scrapeInterval + 100*time.Millisecond)
	series, err := s.leader.running.Load().dump(labels.MustNewMatcher(labels.MatchEqual, "__name__", "version"))
	if err != nil || len(series) != len(editors) {
		w.Fatalf("%d of %d groups were evaluated within one interval (error: %v)", len(series), len(editors), err)
	}
}

// ruleEditor is the only client that changes one stored group. Each version of the group records
// its number. Version 0 stands for a deleted group.
type ruleEditor struct {
	w       *world
	name    string
	fixed   string // rules that all versions have
	deletes bool

	acknowledged int          // the last version that was acknowledged
	unknown      map[int]bool // versions whose write has failed, and may still take effect
	writes       int
}

func (e *ruleEditor) id() rulestore.ID { return rulestore.ID{Namespace: "sim", Name: e.name} }

func (e *ruleEditor) run(ctx context.Context, rng *rand.Rand) {
	for next := 2; ctx.Err() == nil; next++ {
		version := next
		if e.deletes && rng.IntN(5) == 0 {
			version = 0
		}
		_ = e.write(e.w.machines[rng.IntN(3)], version) // write records the outcome.
		e.read(e.w.machines[rng.IntN(3)])
		pause(ctx, upTo(rng, 20*time.Second))
	}
}

func (e *ruleEditor) write(m *machine, version int) error {
	g, err := rulestore.Parse("sim", fmt.Appendf(nil,
		"{name: %[1]s, rules: [%s {record: version, expr: vector(%d), labels: {group: %[1]s}}]}", e.name, e.fixed, version))
	if err != nil {
		e.w.Fatal(err)
	}
	start := time.Now()
	err = m.use(func(p *process) error {
		store := rulestore.New(p.cluster.Requests, p.fsm, p.rules.ValidateStored)
		if version == 0 {
			return store.Delete(context.Background(), e.id())
		}
		return store.Apply(context.Background(), rulestore.Change{Set: []rulestore.Group{g}})
	})
	if took := time.Since(start); took > rulestore.Timeout+time.Second {
		e.w.Errorf("a change of %s took %s", e.id(), took)
	}
	switch {
	case err == nil, errors.Is(err, rulestore.ErrNotFound):
		e.acknowledged = version
		e.writes++
		return nil
	case !errors.Is(err, errDown):
		e.unknown[version] = true
	}
	return err
}

// settle writes a version to a healthy cluster.
func (e *ruleEditor) settle(version int) {
	for start := time.Now(); ; time.Sleep(time.Second) {
		err := e.write(e.w.machines[0], version)
		if err == nil {
			return
		}
		if time.Since(start) > recoveryTimeout {
			e.w.Fatalf("cannot change %s: %v", e.id(), err)
		}
	}
}

// read checks the result of a linearizable read, if m can serve one.
func (e *ruleEditor) read(m *machine) {
	_ = m.use(func(p *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), rulestore.Timeout)
		defer cancel()
		if err := p.catchUp(ctx); err != nil {
			return err
		}
		version := 0
		g, found, err := rulestore.Stored.Get(p.fsm, e.id().Key())
		if found && err == nil {
			_, err = fmt.Sscanf(g.Rules[len(g.Rules)-1].Expr, "vector(%d)", &version)
		}
		if err != nil || version != e.acknowledged && !e.unknown[version] {
			e.w.Errorf("%s has version %d on %s after version %d was acknowledged (error: %v)", e.id(), version, m.id, e.acknowledged, err)
		}
		return nil
	})
}

// checkEvaluated checks that the newest sample of the group is from the given version, or is a
// stale marker if that is 0.
func (e *ruleEditor) checkEvaluated(series map[string][]sample, version int) {
	row := series[fmt.Sprintf(`{__name__="version", group=%q}`, e.name)]
	if len(row) < 10 {
		e.w.Fatalf("%s has only %d samples", e.id(), len(row))
	}
	if last := row[len(row)-1].v; version == 0 && !value.IsStaleNaN(last) || version != 0 && last != float64(version) {
		e.w.Errorf("%s: the last samples of %s are %v, want version %d", time.Now().UTC(), e.id(), row[len(row)-3:], version)
	}
	e.w.Logf("%s: %d changes acknowledged, %d failed, %d samples", e.id(), e.writes, len(e.unknown), len(row))
}
