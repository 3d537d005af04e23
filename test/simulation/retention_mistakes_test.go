// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/backup"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	intendedPolicy = `rules: [{match: '{i="1"}', retention: 3y}, {match: '{i="2"}', retention: 5h}, {match: '{i="3"}', retention: 60h}]`
	// intendedRetention applies to the other series.
	intendedRetention = 40 * time.Hour
	// sweepingMistake hides most samples.
	sweepingMistake = `rules: [{match: '{i!="1"}', retention: 84m}, {match: '{i="1"}', retention: 3y}]`
)

var policyMistakes = []string{
	sweepingMistake,
	`rules: []`,
	`rules: [{match: '{i="2"}', retention: 5h}]`,
	`rules: [{match: '{environment!="prod"}', retention: 1h}]`,
	strings.Replace(intendedPolicy, "3y", "3h", 1),
	strings.Replace(intendedPolicy, `i="1"`, `i="l"`, 1),
}

// TestRetentionMistakes checks that a policy mistake which is reverted in time loses no sample, and
// that a restore returns every sample otherwise.
func TestRetentionMistakes(t *testing.T) {
	for seed := range seedsForLongRuns(t, longRunCost) {
		for _, withBucket := range []bool{false, true} {
			t.Run(fmt.Sprint("bucket=", withBucket), func(t *testing.T) {
				inWorld(t, seed, 4, func(w *world) { w.runMistakes(withBucket) })
			})
		}
	}
}

type mistakeRun struct {
	*historyLoad
	intended, loaded expiry.Policy
	repository       objstore.Bucket
}

func (w *world) runMistakes(withBucket bool) {
	start := time.Now().Add(-44 * time.Hour).UnixMilli()
	r := &mistakeRun{
		historyLoad: &historyLoad{w: w, model: model{series: map[string]*seriesModel{}}, rng: w.rng(6, 0), from: start, to: start},
	}
	var original *flakyBucket
	if r.repository = objstore.NewInMemBucket(); withBucket {
		original = newFlakyBucket(w.rng(5, 0))
		r.repository = original.InMemBucket
	}
	w.config = "global: {external_labels: {cluster: sim}}"
	defer w.stopAll()
	r.newCluster(3, original)
	r.advance(0)
	for i, which := range r.rng.Perm(4) {
		[]func(int){r.revertInTime, r.revertInTime, r.revertUnderSizeLimit, r.revertTooLate}[which](i)
	}

	g, err := rulestore.Parse("sim", []byte("{name: g, rules: [{alert: Never, expr: missing}]}"))
	require.NoError(w, err)
	w.must(func(ctx context.Context, p *process) error {
		return rulestore.New(p.cluster.Requests, p.fsm, p.rules.ValidateStored).Apply(ctx, rulestore.Change{Set: []rulestore.Group{g}})
	})
	r.backUp()
	for _, b := range slices.Compact([]*flakyBucket{newFlakyBucket(w.rng(5, 1)), nil, original}) {
		r.newCluster(1, b)
		if r.restore(); b != nil && b == original {
			w.adopt(shipper.AdoptRequest{}) // Queries warn until the inherited deletes are confirmed.
		}
		r.check(fmt.Sprintf("a restore into a new cluster (bucket: %t, the same: %t)", b != nil, b == original))
		groups, err := rulestore.List(r.node().fsm, "")
		require.NoError(w, err)
		require.Len(w, groups, 1)
	}
}

// newCluster replaces all machines. b may be nil.
func (r *mistakeRun) newCluster(nodes int, b *flakyBucket) {
	r.w.stopAll()
	if r.w.machines, r.w.storageFlags = nil, (storageFlags{retention: intendedRetention}); b != nil {
		r.w.storageFlags = storageFlags{bucket: b, retention: 2 * localRetention, bucketRetention: intendedRetention}
	}
	r.w.firstPolicy = parsePolicy(r.w, intendedPolicy)
	r.w.startNodes(nodes)
	r.load(intendedPolicy)
	r.intended = r.loaded
}

func (r *mistakeRun) node() *process { return r.w.machines[0].running.Load() }

// load gives all nodes a policy file, and waits for its effects.
func (r *mistakeRun) load(text string) {
	r.w.Logf("%s loading %s", time.Now().Format(time.DateTime), text)
	policy := parsePolicy(r.w, text)
	for _, m := range r.w.machines {
		m.loadPolicy(policy)
	}
	r.loaded = policy.WithDefault(intendedRetention)
	r.w.awaitHealthy()
	time.Sleep(time.Minute)
}

// advance lets time pass, and writes its samples.
func (r *mistakeRun) advance(d time.Duration) {
	r.w.restartAfter(d)
	for end := time.Now().UnixMilli(); r.to < end && !r.w.Failed(); {
		r.append(min(end, r.to+(55*time.Minute).Milliseconds()))
	}
	time.Sleep(time.Minute)
}

func (r *mistakeRun) makeMistake() {
	r.load(policyMistakes[r.rng.IntN(len(policyMistakes))])
	r.check("a mistake")
}

func (r *mistakeRun) revertInTime(round int) {
	for i := range 1 + r.rng.IntN(2) {
		r.makeMistake()
		r.w.injectFault(10*round + i)
		r.advance(6*time.Hour + upTo(r.rng, 5*time.Hour))
		r.remove()
		r.importBlock()
		r.backUp() // The next backup must not inherit its gaps.
	}
	r.load(intendedPolicy)
	r.check("a revert")
}

func (r *mistakeRun) revertUnderSizeLimit(int) {
	r.backUp()
	r.cleanTombstones() // This flushes the memtables, so that the limit is a share of all samples.
	r.load(sweepingMistake)
	require.Positive(r.w, r.w.gauge("deucalion_retention_hidden_samples"))
	smallest := int64(math.MaxInt64)
	for _, m := range r.w.machines {
		smallest = min(smallest, m.running.Load().fsm.Storage().BlocksSize())
	}
	r.w.retentionSize = smallest * 9 / 10
	r.w.restart(0)
	require.True(r.w, kv.LastPurge.Exists(r.node().fsm), "the size limit had no effect")
	r.w.Logf("size limit %d, blocks %d, hidden samples %v", r.w.retentionSize, r.node().fsm.Storage().BlocksSize(), r.w.gauge("deucalion_retention_hidden_samples"))
	r.check("a size limit")
	r.w.retentionSize = 0
	r.w.restart(0)
	if r.load(intendedPolicy); r.w.bucket == nil { // A bucket keeps the samples that the nodes purge.
		r.restore()
	}
	r.check("a revert under a size limit")
}

func (r *mistakeRun) revertTooLate(int) {
	r.backUp()
	r.makeMistake()
	if r.rng.IntN(2) == 0 {
		r.w.restart(expiry.DefaultUndoWindow)
	} else {
		r.cleanTombstones()
	}
	require.Nil(r.w, r.node().longTerm.Retention.HiddenSamples())
	r.load(intendedPolicy)
	r.restore()
	r.advance(0)
	r.check("a restore after the grace period")
}

func (r *mistakeRun) cleanTombstones() {
	_, err := r.node().cluster.Requests.Propose(r.w.Context(), entry.EncodeClean(time.Now().String()))
	require.NoError(r.w, err)
	time.Sleep(time.Minute)
}

func (r *mistakeRun) backUp() {
	r.w.awaitHealthy()
	_, err := backup.NewRepository(r.repository, r.w.dir, r.w.logger).Take(r.w.Context(), r.node().endpoint())
	require.NoError(r.w, err)
}

func (r *mistakeRun) restore() {
	x := backup.Restore{From: r.repository, To: r.node().endpoint(), TempDir: r.w.dir, Logger: r.w.logger, Progress: func(int64) apiclient.Progress { return func(int64) {} }}
	require.NoError(r.w, x.Run(r.w.Context()))
	time.Sleep(time.Minute)
}

// check compares each node with the model, sample by sample. A node must have the samples that both
// the intended and the loaded policy keep, and none that a rule of the loaded policy expires.
func (r *mistakeRun) check(after string) {
	want := r.expected(r.from, r.to)
	for _, m := range r.w.machines {
		p := m.running.Load()
		require.NoError(r.w, p.catchUp(r.w.Context()))
		got, err := samplesOf(r.w.Context(), p.longTerm.Queryable, r.from, r.to, everything)
		require.NoError(r.w, err)
		for key, s := range r.series {
			kept, expired := intendedRetention, int64(math.MinInt64)
			i := r.loaded.Find(s.labels)
			if i >= 0 {
				kept = r.loaded[i].Retention
			}
			if i >= 0 || r.w.bucket == nil { // Otherwise only whole blocks expire.
				expired = p.fsm.MaxTime() - (kept + cutoffLag).Milliseconds()
			}
			from := time.Now().Add(-min(kept, retentionUnder(r.intended, s.labels))).UnixMilli()
			a, b := fmt.Sprint(since(want[key], from)), fmt.Sprint(since(got[key], from))
			require.True(r.w, a == b, "after %s, the model and %s differ in %s: %s", after, m.id, key, difference(a, b))
			require.Len(r.w, since(got[key], expired), len(got[key]), "after %s, %s has expired samples of %s", after, m.id, key)
		}
	}
}
