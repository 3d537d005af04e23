// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/fsm/entry"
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
// backups, restores, restarts and absences, one at a time. After each step, every node must return
// exactly the samples of walkModel. So must Prometheus's TSDB, from each node's copy of a snapshot.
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
	}
	if withBucket {
		// The model cannot predict when whole blocks expire, so no walk reaches the bucket's limit.
		r.usual = retentionSettings{local: day + betweenSamples, bucket: 1000 * day}
		r.random, w.bucket = w.rng(11, 1), newFlakyBucket(w.rng(5, 0))
	}
	r.usual.policy = parsePolicy(w, "rules: []")
	r.model = newWalkModel(r.usual)
	w.config = "global: {external_labels: {cluster: sim}}"
	w.editOptions = func(p *process, o *nodeOptions) {
		o.storage.FreezeSamples = 200
		o.replication.Cluster.SnapshotEntries = 75
		// Otherwise most catch-ups would be followed by a snapshot, because the walk skips hours.
		o.replication.Cluster.SnapshotAge = 2 * day
		o.replication.Cluster.Hooks.BeforeRestore = func() { r.loadsOf(p.m).begin(p) }
		settings := o.replication.Cluster.Settings
		o.replication.Cluster.Settings = func() entry.Settings {
			s := settings()
			s.OutOfOrderWindow = walkOutOfOrderWindow
			return s
		}
	}
	return r
}

func (r *walk) run(rounds int) {
	defer r.stopAll()
	r.replaceCluster(3, r.flags(r.bucket), r.usual.inPolicyFile())
	r.writeFor(day)
	r.backUp()
	round := slices.Concat(
		r.dataSteps(), times(4, r.changeRetention), times(3, r.restore), times(3, r.restartNodes),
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
}

// dataSteps returns the steps that also work while a node is down.
func (r *walk) dataSteps() []walkStep {
	return slices.Concat(
		times(5, r.write), times(2, r.writeLate), times(3, r.importBlock), times(6, r.delete),
		times(1, r.cleanTombstones), times(5, r.snapshot), times(2, r.backUp),
	)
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
	}
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// announce logs a step.
func (r *walk) announce(format string, args ...any) {
	r.Helper()
	r.Logf("%s %s", time.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}

func (r *walk) runningNodes() (nodes []*process) {
	for _, m := range r.machines {
		p := m.running.Load()
		if p != nil && m != r.victim && !r.isAbsent(m) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// call calls f with a random node. It must succeed at once, unless a node is killed meanwhile.
func (r *walk) call(f func(context.Context, *process) error) {
	r.Helper()
	p := pick(r.random, r.runningNodes()...)
	attempt := func() error {
		ctx, cancel := context.WithTimeout(p.apiContext(), time.Minute)
		defer cancel()
		return f(ctx, p)
	}
	if r.victim == nil {
		require.NoError(r, attempt(), p.m.id)
	} else if !r.within(recoveryTimeout, attempt) {
		r.FailNow()
	}
}

// check compares every running node with the model. It waits only for the cutoffs to move.
func (r *walk) check() {
	r.Helper()
	r.model.age()
	if r.bucket != nil {
		r.localFrom = max(r.localFrom, r.model.newest-r.model.settings.local.Milliseconds())
	}
	deadline := time.Now().Add(retentionInterval + retentionDelay)
	for _, p := range r.runningNodes() {
		r.checkIntact(p)
		got, err := r.checkNode(p)
		for errors.Is(err, errNotHiddenYet) && time.Now().Before(deadline) {
			time.Sleep(time.Second)
			got, err = r.checkNode(p)
		}
		require.NoError(r, err, p.m.id)
		if r.bucket == nil {
			r.model.learn(got)
		}
	}
	if r.Failed() {
		r.FailNow()
	}
}

// checkIntact fails if p has asked for a restart, has heard of a failed consistency check, or has
// repaired anything but a log that the walk has corrupted. A repair could hide lost samples.
func (r *walk) checkIntact(p *process) {
	r.Helper()
	require.NoError(r, p.m.fatalError(), "%s has exited", p.m.id)
	families, err := p.registry.Gather()
	require.NoError(r, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var label string
			if len(m.GetLabel()) > 0 {
				label = m.GetLabel()[0].GetValue()
			}
			var forbidden bool
			switch f.GetName() {
			case "deucalion_cluster_digest_mismatch":
				forbidden = true
			case "deucalion_cluster_digests_total":
				forbidden = label == digest.Mismatch || label == digest.Failed
			case "deucalion_cluster_heals_total":
				forbidden = label != raftlog.PartLog || p.incarnation != r.corruptLogs[p.m]
			}
			if forbidden && m.GetCounter().GetValue()+m.GetGauge().GetValue() != 0 {
				r.Fatalf("%s reports a mismatch or a repair in %s %s", p.m.id, f.GetName(), label)
			}
		}
	}
}

func (r *walk) checkNode(p *process) (points, error) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	if err := p.catchUp(ctx); err != nil {
		return nil, err
	}
	got, err := readPoints(ctx, p.longTerm.Queryable)
	if err != nil {
		return nil, err
	}
	return got, r.model.check(got, math.MinInt64)
}

// readPoints returns all samples. A warning counts as an error.
func readPoints(ctx context.Context, from promstorage.Queryable) (points, error) {
	q, err := from.Querier(0, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	got := points{}
	set := q.Select(ctx, true, nil, everything)
	for set.Next() {
		ls := set.At().Labels()
		series := slices.IndexFunc(indexes(clockSeries+1), func(i int) bool { return labels.Equal(ls, walkLabels(i)) })
		if series < 0 {
			return nil, fmt.Errorf("unknown series %s", ls)
		}
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			p := point{series, it.AtT()}
			_, repeated := got[p]
			if repeated {
				return nil, fmt.Errorf("%s was returned twice", p)
			}
			got[p] = valueAt(it, kind)
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
	}
	return got, errors.Join(set.Err(), errors.Join(set.Warnings().AsErrors()...))
}

func valueAt(it chunkenc.Iterator, kind chunkenc.ValueType) float64 {
	if kind == chunkenc.ValFloat {
		_, v := it.At()
		return v
	}
	_, h := it.AtFloatHistogram(nil)
	return h.Count
}
