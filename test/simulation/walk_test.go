// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/server"
)

const (
	// A round takes every kind of step, in random order.
	walkRounds, shortWalkRounds = 4, 1

	// walkInterval is the time between two samples of a write. Late and imported samples also lie
	// halfway between them.
	walkInterval = 20 * time.Minute
	// betweenSamples is added to each retention, so that a cutoff that lags by a minute, or that a
	// restore derives from the clock, still selects the same samples.
	betweenSamples = walkInterval / 4
	// maxClockDrift is how far the clock may be ahead of the newest sample when a step begins.
	maxClockDrift = 2 * time.Minute

	walkOutOfOrderWindow = 3 * time.Hour
)

// TestRandomWalk runs random writes, imports, deletes, cleanups, snapshots, retention changes,
// backups, restores, restarts, absences and faults. After each step, every node must return exactly
// the samples of walkModel. So must Prometheus's TSDB, from each node's copy of a snapshot.
func TestRandomWalk(t *testing.T) {
	rounds := walkRounds
	if testing.Short() {
		rounds = shortWalkRounds
	}
	for seed := range seeds(t) {
		for _, withBucket := range []bool{false, true} {
			t.Run(fmt.Sprint("bucket=", withBucket), func(t *testing.T) {
				inWorld(t, seed, 0, func(w *world) { newWalk(w, withBucket).run(rounds) })
			})
		}
	}
}

// walk is one run of TestRandomWalk or TestRandomWalkOfAbsences.
type walk struct {
	*world
	model  *walkModel
	random *rand.Rand
	usual  retentionSettings // the settings to which an undo returns

	// victim is a machine that is about to be killed, or nil. Calls avoid it, and may be retried.
	victim *machine
	// absent has the machines that have left and are not ready again yet. Calls and checks avoid them.
	absent []*absence
	// loads holds the *snapshotLoads of each machine.
	loads sync.Map
	// corruptLogs has the latest incarnation of each machine that was given a corrupt log.
	corruptLogs map[*machine]int
	// corruption and link are the faults of these kinds that exist now, or nil.
	corruption *corruption
	link       *brokenLink
	// unrepaired marks the machines that have reported no repair since their latest corrupt block, and
	// repairs has the latest incarnation that has reported one.
	unrepaired map[*machine]bool
	repairs    map[*machine]int
	// damagedAtStart has the corrupt snapshots that the latest process of each machine has inherited.
	damagedAtStart map[*machine][]string
	// failedChecks has the number of each node's consistency checks that have met a corrupt block.
	failedChecks map[*process]float64
	// diskSizes has the size for each position in machines, and disks the disk of each latest process.
	diskSizes  []int64
	disks      map[*machine]*walkDisk
	forwarding *walkForwarding
	scrapedAt  int64 // timestamp of the latest scrape
	// catchUps counts the returns that needed a snapshot, by the kinds in walk_absences_test.go.
	catchUps     map[string]int
	caughtUpLast string // ID of the node with the latest such return
	// localFrom is the time from which the nodes have all samples. Older ones may be in the bucket.
	localFrom  int64
	snapshots  []walkSnapshot
	repository objstore.Bucket
	backup     *walkBackup // the latest one
}

// walkStep changes the cluster and the model. It returns false if it is not possible now.
type walkStep func() bool

func newWalk(w *world, withBucket bool) *walk {
	r := &walk{
		world: w, random: w.rng(11, 0), localFrom: math.MinInt64, repository: objstore.NewInMemBucket(),
		usual: retentionSettings{local: 6*day + betweenSamples}, catchUps: map[string]int{}, corruptLogs: map[*machine]int{},
		unrepaired: map[*machine]bool{}, repairs: map[*machine]int{}, failedChecks: map[*process]float64{},
		damagedAtStart: map[*machine][]string{}, disks: map[*machine]*walkDisk{}, forwarding: newWalkForwarding(w),
	}
	if withBucket {
		// The model cannot predict when whole blocks expire, so no walk reaches the bucket's limit.
		r.usual = retentionSettings{local: day + betweenSamples, bucket: 1000 * day}
		r.random, w.bucket = w.rng(11, 1), newFlakyBucket(w.rng(5, 0))
	}
	r.usual.policy = parsePolicy(w, "rules: []")
	r.model = newWalkModel(r.usual)
	w.config = "global: {external_labels: {cluster: sim}}\n" + walkRemoteWrite
	w.beforeExit = r.forwarding.countLosses
	w.outOfOrderWindow = walkOutOfOrderWindow
	w.exitOnFatal = true // Only a step can restart the node.
	w.editOptions = func(p *process, o *server.Config) {
		o.Storage.Options.FreezeSamples = 200
		o.Cluster.Node.SnapshotEntries = 75
		// Otherwise most catch-ups would be followed by a snapshot, because the walk skips hours.
		o.Cluster.Node.SnapshotAge = 2 * day
		o.Cluster.Node.Hooks.BeforeRestore = func() { r.loadsOf(p.m).begin(p) }
		r.damagedAtStart[p.m] = damagedSnapshots(p)
		r.attachDisk(p, &o.Cluster.Node)
	}
	return r
}

// start starts the first cluster, and writes a day of samples.
func (r *walk) start(nodes int) {
	r.chooseDisks(nodes)
	r.replaceCluster(nodes, r.flags(r.bucket), r.usual.policy)
	r.writeFor(day)
}

func (r *walk) stop() {
	r.stopAll()
	r.forwarding.endpoint.close()
}

func (r *walk) run(rounds int) {
	defer r.stop()
	r.start(3)
	r.backUp()
	round := slices.Concat(
		r.dataSteps(), r.faultSteps(), times(4, r.changeRetention), times(3, r.restore), times(3, r.restartNodes),
		times(2, r.crashDuringCall), times(1, r.someAbsences), times(1, r.pause), times(1, r.restoreIntoNewCluster),
	)
	for range rounds {
		r.takeSteps(len(round), round)
	}
	// Bring back the hidden samples, because the checks have not seen them.
	r.rollOut(r.usual)
	r.check()
	r.snapshot()
	r.removeSnapshots(0)
	r.checkEndpoint()
}

// dataSteps returns the steps that also work while a node is down.
func (r *walk) dataSteps() []walkStep {
	return slices.Concat(
		times(5, r.write), times(2, r.writeLate), times(3, r.importBlock), times(6, r.delete),
		times(1, r.cleanTombstones), times(5, r.snapshot), times(2, r.backUp),
	)
}

// faultSteps returns the faults that begin and end while other steps go on.
func (r *walk) faultSteps() []walkStep {
	return []walkStep{
		r.floodDuringAbsence, r.stepsWithCorruptBlock, r.stepsWithBrokenLink, r.failOverWhileScraping, r.beginEndpointOutage,
	}
}

func times(n int, step walkStep) []walkStep { return slices.Repeat([]walkStep{step}, n) }

// takeSteps takes n of the steps in random order, and checks the cluster after each.
func (r *walk) takeSteps(n int, steps []walkStep) {
	for _, i := range r.random.Perm(len(steps))[:n] {
		r.take(steps[i])
	}
}

func (r *walk) take(step walkStep) {
	if time.Since(time.UnixMilli(r.model.newest)) > maxClockDrift {
		r.writeFor(walkInterval)
		r.check()
	}
	if step() {
		r.check()
		r.continueEndpointOutage()
	}
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// announce logs a step.
func (r *walk) announce(format string, args ...any) {
	r.Helper()
	r.Logf("%s %s", time.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}

// runningNodes returns the nodes that must serve every request.
func (r *walk) runningNodes() (nodes []*process) {
	for _, m := range r.machines {
		p := m.running.Load()
		if p != nil && m != r.victim && !r.isAbsent(m) && !r.isCorrupt(m) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// usuallyLeader returns one of runningNodes. It prefers the leader, whose faults affect all nodes.
func (r *walk) usuallyLeader() *process {
	nodes := r.runningNodes()
	other := pick(r.random, nodes...)
	leader := slices.IndexFunc(nodes, func(p *process) bool { return p.cluster.Roster.IsLeader() })
	if !r.usually() || leader < 0 {
		return other
	}
	return nodes[leader]
}

// otherThan returns one of runningNodes that is not p.
func (r *walk) otherThan(p *process) *process {
	return pick(r.random, slices.DeleteFunc(r.runningNodes(), func(other *process) bool { return other == p })...)
}

// term returns the latest Raft term.
func (r *walk) term() (latest uint64) {
	for _, p := range r.runningNodes() {
		latest = max(latest, p.cluster.Roster.CurrentTerm())
	}
	return latest
}

// call calls f with a random node. It must succeed at once, unless a node is killed meanwhile.
func (r *walk) call(f func(context.Context, *process) error) {
	r.Helper()
	r.callOn(pick(r.random, r.runningNodes()...), f)
}

func (r *walk) callOn(p *process, f func(context.Context, *process) error) {
	r.Helper()
	attempt := func() error {
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		return f(ctx, p)
	}
	if r.victim == nil {
		require.NoError(r, attempt(), p.m.id)
	} else {
		r.await(attempt)
	}
}

// await retries f until it succeeds, and ends the walk if that takes longer than recoveryTimeout.
func (r *walk) await(f func() error) {
	r.Helper()
	if !r.within(recoveryTimeout, f) {
		r.FailNow()
	}
}
