// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

const (
	rolloutsPerRun = 8
	// straggleTime is how long the last node keeps its old files. It exceeds the "for" of all alerts.
	straggleTime = 80 * time.Second
	// commitTime is how long the leader may take to notice and commit a new majority.
	commitTime = 2 * time.Second
	// settleTime is the pause after a rollout, in which all its markers and notifications are due.
	settleTime = 70 * time.Second
)

// TestRollout changes the configuration of one node after another. Whatever the order and pace, and
// whichever nodes restart, the stored series, stale markers and notifications must be those of one
// Prometheus that was reloaded once. Each run contains every kind of edit and every kind of rollout.
func TestRollout(t *testing.T) {
	for seed := range seeds(t) {
		inWorld(t, seed, rolloutsPerRun, func(w *world) { w.runRollouts(3, (*rolloutRun).playAll) })
	}
}

// TestFiveNodeRollout is a single rollout with two canaries and two stragglers. Besides random edits,
// it moves the targets to other addresses.
func TestFiveNodeRollout(t *testing.T) {
	for seed := range seedsForLongRuns(t, 4) {
		inWorld(t, seed, 1, func(w *world) {
			w.runRollouts(5, func(run *rolloutRun) {
				rng := w.rng(15, 0)
				hand := append(shuffled(rng, edits)[:2], movedTargets)
				run.rollOut(firstRevision(), hand, rolloutKind{"restarts of two canaries", func(r *configChange) {
					r.update(r.restart, r.canaries()...)
					time.Sleep(2 * longInterval)
					r.update(r.reloadOrRestart, r.decider())
					r.straggle()
				}})
			})
		})
	}
}

// TestRolloutEndsTargetsWhileVoterIsDown removes targets by restarts, so that no running node
// remembers them. Their stale markers must not wait for the voter that is down.
func TestRolloutEndsTargetsWhileVoterIsDown(t *testing.T) {
	const ended = "deucalion_scrape_ended_targets_total"
	scenario := rolloutKind{"restarts, and then a straggler that is down", func(r *configChange) {
		for _, m := range r.early() {
			r.files[m] = r.to
			r.halt(m)
			r.resume(m)
		}
		r.firstMajority, r.majority = time.Now(), time.Now()
		time.Sleep(commitTime)
		require.Zero(r, r.sum(ended), "the targets ended before the voter went down")

		r.halt(r.stragglers()...)
		time.Sleep(straggleTime)
		require.EqualValues(r, 2, r.sum(ended), "targets that ended while the voter was down")

		r.resume(r.stragglers()...)
		r.update(r.reload, r.stragglers()...)
	}}
	inWorld(t, 1, 1, func(w *world) {
		w.runRollouts(3, func(run *rolloutRun) { run.rollOut(firstRevision(), []edit{removedTargets}, scenario) })
	})
}

// rolloutRun is the state of one run of TestRollout.
type rolloutRun struct {
	*world
	files    map[*machine]*revision // the files on each machine; nil stands for firstRevision
	rollouts []*configChange

	mu   sync.Mutex // protects sent
	sent []sentAlert
}

// sentAlert is one alert in a request to the Alertmanager.
type sentAlert struct {
	Labels           struct{ Alertname, Job, Instance, Route string }
	StartsAt, EndsAt time.Time
	received         time.Time
}

// configChange is one change of the configuration, until the cluster has settled.
type configChange struct {
	*rolloutRun
	rng      *rand.Rand
	from, to *revision
	nodes    []*machine // in the order in which they get the new files
	history  []string   // the change and the steps, for failure messages

	start, end time.Time
	kills      []time.Time
	// firstMajority is when a majority had loaded the new files, or zero if it never did.
	// majority is the same, unless one of its nodes halted so soon that the leader may have missed it.
	firstMajority, majority time.Time

	lastOld, firstNew evidence
	failed            map[string]bool // the invariants whose violation has been reported
}

// The canaries get the new files first. With the decider they form the early majority.
func (r *configChange) canaries() []*machine   { return r.nodes[:len(r.nodes)/2] }
func (r *configChange) decider() *machine      { return r.nodes[len(r.nodes)/2] }
func (r *configChange) early() []*machine      { return r.nodes[:len(r.nodes)/2+1] }
func (r *configChange) stragglers() []*machine { return r.nodes[len(r.nodes)/2+1:] }

// rolloutKind is one way in which a rollout proceeds.
type rolloutKind struct {
	name string
	play func(r *configChange)
}

var rolloutKinds = []rolloutKind{
	{"reloads", func(r *configChange) { r.update(r.reload, r.nodes...) }},
	{"reloads and restarts", func(r *configChange) { r.update(r.reloadOrRestart, r.nodes...) }},
	{"a straggler", func(r *configChange) {
		r.update(r.reloadOrRestart, r.early()...)
		r.straggle()
	}},
	{"a canary and a straggler, with further restarts", func(r *configChange) {
		r.update(r.reloadOrRestart, r.canaries()...)
		r.restart(r.nodes[r.rng.IntN(len(r.nodes))])
		time.Sleep(straggleTime)
		r.update(r.reloadOrRestart, r.decider())
		r.restart(r.nodes[r.rng.IntN(len(r.nodes))])
		r.straggle()
	}},
	{"a straggler that is down", func(r *configChange) {
		r.halt(r.stragglers()...)
		r.update(r.reload, r.early()...)
		r.resume(r.stragglers()...)
		r.straggle()
	}},
	{"a straggler that returns while another voter is down", func(r *configChange) {
		r.halt(r.stragglers()...)
		r.update(r.reload, r.early()...)
		sleepUpTo(r.rng, longInterval)
		time.Sleep(commitTime) // Without a quorum, the cluster could not agree on the change.
		other := r.nodes[r.rng.IntN(len(r.early()))]
		r.halt(other)
		r.launch(r.stragglers()...)
		time.Sleep(straggleTime)
		r.resume(other)
		r.update(r.reloadOrRestart, r.stragglers()...)
	}},
}

// revertedCanary is a rollout that must have no effect.
var revertedCanary = rolloutKind{"a canary that is reverted", func(r *configChange) {
	r.update(r.reloadOrRestart, r.nodes[0])
	time.Sleep(straggleTime)
	r.files[r.nodes[0]] = r.from
	r.reloadOrRestart(r.nodes[0])
}}

func (w *world) runRollouts(nodes int, play func(*rolloutRun)) {
	run := &rolloutRun{world: w, files: map[*machine]*revision{}}
	defer run.serve()()
	w.config, w.editConfig = "{}", run.readFiles
	w.startNodes(nodes)
	defer w.stopAll()
	w.awaitHealthy()
	time.Sleep(settleTime)
	play(run)
	run.check(w.compareNodes())
}

// playAll plays every kind of edit and every kind of rollout.
func (run *rolloutRun) playAll() {
	rng := run.rng(15, 0)
	deck, kinds := shuffled(rng, edits), shuffled(rng, rolloutKinds)
	current := firstRevision()
	for i := range rolloutsPerRun - 1 {
		// The deck is dealt evenly, and the last rollouts repeat the first kinds.
		hand := deck[i*len(deck)/(rolloutsPerRun-1) : (i+1)*len(deck)/(rolloutsPerRun-1)]
		current = run.rollOut(current, hand, kinds[i%len(kinds)])
	}
	run.rollOut(current, shuffled(rng, edits)[:4], revertedCanary)
}

func shuffled[T any](rng *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// rollOut applies edits to the revision from, rolls the result out, and returns it.
func (run *rolloutRun) rollOut(from *revision, edits []edit, kind rolloutKind) *revision {
	number := len(run.rollouts) + 1
	r := &configChange{rolloutRun: run, rng: run.world.rng(16, number), from: from, start: time.Now(), failed: map[string]bool{}}
	run.rollouts = append(run.rollouts, r)
	var change string
	r.to, change = from.edited(edits, 10*number, r.rng)
	r.nodes = shuffled(r.rng, run.machines)
	r.history = []string{fmt.Sprintf("rollout %d at %s with %s changes %s", number, r.start.Format(time.TimeOnly), kind.name, change)}
	kind.play(r)
	time.Sleep(settleTime)
	r.end = time.Now()
	r.checkStatus(nil)
	return r.to
}

// update gives the new files to each of the machines, and has load apply them. The pauses are
// either as short as those of a parallel push, or longer than a scrape interval.
func (r *configChange) update(load func(*machine), machines ...*machine) {
	for _, m := range machines {
		r.files[m] = r.to
		load(m)
		if m == r.decider() {
			r.firstMajority, r.majority = time.Now(), time.Now()
		}
		sleepUpTo(r.rng, []time.Duration{time.Second, 40 * time.Second}[r.rng.IntN(2)])
	}
}

// straggle updates the last nodes after a long delay.
func (r *configChange) straggle() {
	time.Sleep(straggleTime)
	r.checkStatus(r.stragglers())
	r.update(r.reloadOrRestart, r.stragglers()...)
}

func (r *configChange) reloadOrRestart(m *machine) {
	if r.rng.IntN(2) == 0 {
		r.reload(m)
	} else {
		r.restart(m)
	}
}

func (r *configChange) reload(m *machine) {
	r.step("reload", m)
	require.NoError(r, m.use((*process).loadConfig), "reload on %s", m.id)
}

func (r *configChange) restart(m *machine) {
	interrupts := r.files[m] == r.to && r.files[r.stragglers()[0]] != r.to && time.Since(r.majority) < commitTime
	r.halt(m)
	sleepUpTo(r.rng, 20*time.Second)
	if r.resume(m); interrupts {
		r.majority = time.Now()
	}
}

// halt stops or kills nodes.
func (r *configChange) halt(machines ...*machine) {
	for _, m := range machines {
		if r.rng.IntN(3) == 0 {
			r.step("kill", m)
			r.kills = append(r.kills, time.Now())
			m.kill(false)
		} else {
			r.step("stop", m)
			m.stop()
		}
	}
}

func (r *configChange) launch(machines ...*machine) {
	for _, m := range machines {
		r.step("start", m)
		m.start()
	}
}

func (r *configChange) resume(machines ...*machine) {
	r.launch(machines...)
	r.awaitHealthy()
}

// step records an action for failure messages.
func (r *configChange) step(action string, m *machine) {
	files, role := "old", ""
	if r.files[m] == r.to {
		files = "new"
	}
	if p := m.running.Load(); p != nil && p.cluster.Roster.IsLeader() {
		role = ", leader"
	}
	r.history = append(r.history, fmt.Sprintf("%s %s %s (%s files%s)", r.offset(time.Now()), action, m.id, files, role))
}

func (r *configChange) offset(t time.Time) string {
	return fmt.Sprintf("%+.3fs", t.Sub(r.start).Seconds())
}

// readFiles replaces c by the configuration on m. All nodes use the same path for their rules,
// which works because they read the file only while they apply a configuration.
func (run *rolloutRun) readFiles(m *machine, c *config.Config) {
	files, path := run.files[m], run.rulePath()
	if files == nil {
		files = firstRevision()
	}
	require.NoError(run, os.WriteFile(path, []byte(files.ruleFile()), 0o644))
	text := files.config(path)
	if m.id != "n3" { // The nodes never agree on this job, which must not matter.
		text += fmt.Sprintf("\n- {job_name: machine, static_configs: [{targets: ['localhost:9100'], labels: {rack: %s}}]}", m.id)
	}
	loaded, err := config.Load(text, slog.New(slog.DiscardHandler))
	require.NoError(run, err)
	*c = *loaded
}

// serve starts the exporters and the Alertmanager.
func (run *rolloutRun) serve() (stop func()) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{path}/metrics", func(w http.ResponseWriter, req *http.Request) {
		value := req.PathValue("path")
		if strings.HasPrefix(req.Host, targetIP+movedPorts) {
			value += ".5"
		}
		fmt.Fprint(w, exposition(value))
	})
	mux.HandleFunc("POST /api/v2/alerts", run.receiveAlerts)
	addresses := []string{alertmanagerIP + ":9093"}
	for i := range rolloutTargets {
		addresses = append(addresses, exporterAddress(i), moveAddresses(exporterAddress(i)))
	}
	server := &http.Server{Handler: mux}
	var wait sync.WaitGroup
	for _, address := range addresses {
		ip, _, _ := net.SplitHostPort(address)
		l, err := run.net.Host("outside", ip).Listen(address)
		require.NoError(run, err)
		wait.Go(func() { _ = server.Serve(l) }) // Serve returns ErrServerClosed.
	}
	return func() {
		_ = server.Close()
		wait.Wait()
	}
}

func (run *rolloutRun) receiveAlerts(_ http.ResponseWriter, req *http.Request) {
	var alerts []sentAlert
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		return // The sender has disconnected.
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	for _, a := range alerts {
		a.received = time.Now()
		run.sent = append(run.sent, a)
	}
}
