// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	policyRounds = 6
	// usualRetention applies to the series that match no rule.
	usualRetention = 10 * time.Hour
	// cutoffLag bounds how far a cutoff is behind: it follows the newest sample, in steps.
	cutoffLag = scrapeEvery + 3*time.Minute
)

// policyFiles overlap, and have rules on both sides of usualRetention.
var policyFiles = []string{
	`rules: []`,
	`rules: [{match: '{i="1"}', retention: 2h}]`,
	`rules: [{match: '{i="1"}', retention: 30h}, {match: '{i=~"[0-2]"}', retention: 3h}]`,
	`rules: [{match: '{i=~"[12]"}', retention: 5h}, {match: '{i!="4"}', retention: 20h}]`,
	`rules: [{match: '{i="5"}', retention: forever}, {match: m, retention: 7h}]`,
}

// setPolicy gives a machine a policy file for its next start.
func (m *machine) setPolicy(text string) { m.policy.Store(parsePolicy(m.w, text)) }

// TestRetentionPolicy changes the policy files of some or all nodes during faults and quorum losses.
// No sample may disappear before a policy with a majority says so, and none may come back after its
// grace period.
func TestRetentionPolicy(t *testing.T) {
	for seed := range seedsForLongRuns(t, longRunCost) {
		inWorld(t, seed, policyRounds, (*world).runPolicies)
	}
}

// policyRun tracks which samples may have expired.
type policyRun struct {
	*historyLoad
	inEffect expiry.Policy

	mu sync.Mutex // Guards the fields below.
	// possible are the policies that may be in effect since the cluster last converged.
	possible []expiry.Policy
	// allowed is, for each value of the label i, the time before which samples may have expired.
	allowed [6]int64
	written int64 // All samples before this time are acknowledged.
	// gone has, for each series, the time before which its samples were seen to be removable.
	gone map[string]int64
}

// startPolicyRun starts a cluster, and clients that check all the time that no sample is lost.
// stop stops both.
func (w *world) startPolicyRun() (r *policyRun, stop func()) {
	w.retention, w.config = usualRetention, "global: {external_labels: {cluster: sim}}"
	w.startCluster()
	start := time.Now().Add(-9 * time.Hour).UnixMilli()
	r = &policyRun{
		historyLoad: &historyLoad{w: w, model: model{series: map[string]*seriesModel{}}, rng: w.rng(6, 0), from: start, to: start},
		possible:    []expiry.Policy{nil}, gone: map[string]int64{},
	}
	ctx, cancel := context.WithCancel(w.Context())
	var readers sync.WaitGroup
	for _, m := range w.machines {
		readers.Go(func() {
			for ; ctx.Err() == nil; pause(ctx, 5*time.Second) {
				_ = m.use(r.checkNothingLost)
			}
		})
	}
	return r, func() {
		cancel()
		readers.Wait()
		w.stopAll()
	}
}

func (w *world) runPolicies() {
	w.firstPolicy = parsePolicy(w, policyFiles[0])
	r, stop := w.startPolicyRun()
	defer stop()
	w.awaitHealthy()
	for round := 0; round < policyRounds && !w.Failed(); round++ {
		rng := w.rng(8, round)
		var operator sync.WaitGroup
		operator.Go(func() { r.changePolicies(w.rng(10, round)) })
		operator.Go(r.writeToNow)
		for i := range 3 {
			w.injectFault(10*round + i)
		}
		operator.Wait()
		if round%2 == 1 {
			r.changeWithoutQuorum(rng)
		}
		r.converge()
		w.restartAfter(upTo(rng, 8*time.Hour))
	}
}

func (r *policyRun) writeToNow() {
	for end := time.Now().UnixMilli(); r.to < end && !r.w.Failed(); {
		r.append(min(end, r.to+(45*time.Minute).Milliseconds()))
		r.mu.Lock()
		r.written = r.to
		r.mu.Unlock()
	}
}

// changePolicies gives a new file to one, two or all machines, one at a time.
func (r *policyRun) changePolicies(rng *rand.Rand) {
	text := policyFiles[rng.IntN(len(policyFiles))]
	for _, i := range rng.Perm(3)[:1+rng.IntN(3)] {
		time.Sleep(3*time.Second + upTo(rng, 10*time.Second))
		r.w.Logf("%s machine %d loads %s", time.Now().Format(time.DateTime), i, text)
		r.mu.Lock()
		r.w.machines[i].loadPolicy(parsePolicy(r.w, text))
		if p, ok := r.majority(); ok {
			r.possible = append(r.possible, p)
		}
		r.mu.Unlock()
	}
}

// changeWithoutQuorum lets the only running node have a destructive policy for a while.
func (r *policyRun) changeWithoutQuorum(rng *rand.Rand) {
	r.w.awaitHealthy()
	order := rng.Perm(3)
	r.w.machines[order[1]].kill(false)
	r.w.machines[order[2]].kill(true)
	alone := r.w.machines[order[0]]
	old := alone.policy.Load()
	alone.loadPolicy(parsePolicy(r.w, `rules: [{match: m, retention: 1h}]`))
	time.Sleep(2 * time.Minute)
	r.w.awaitHealthy()
	time.Sleep(time.Minute)
	alone.loadPolicy(old)
}

func (r *policyRun) majority() (expiry.Policy, bool) {
	votes := map[string]int{}
	for _, m := range r.w.machines {
		p := m.policy.Load().WithDefault(usualRetention)
		if votes[p.Hash()]++; votes[p.Hash()] == 2 {
			return p, true
		}
	}
	return nil, false
}

func retentionUnder(p expiry.Policy, ls labels.Labels) time.Duration {
	if i := p.Find(ls); i >= 0 {
		return p[i].Retention
	}
	return usualRetention
}

// allowExpiry returns r.allowed, raised to the current time, and r.written.
func (r *policyRun) allowExpiry() ([6]int64, int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.allowed {
		for _, p := range r.possible {
			r.allowed[i] = max(r.allowed[i], time.Now().UnixMilli()-retentionUnder(p, seriesLabels(i, 0)).Milliseconds())
		}
	}
	return r.allowed, r.written
}

// checkNothingLost checks that a node has every sample that no policy has expired.
func (r *policyRun) checkNothingLost(p *process) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_, written := r.allowExpiry()
	if err := p.catchUp(ctx); err != nil {
		return err
	}
	got, err := samplesOf(ctx, p.fsm, r.from, written, everything)
	if err != nil {
		return err
	}
	allowed, _ := r.allowExpiry()
	for i, from := range allowed {
		for t := r.from - r.from%scrapeEvery.Milliseconds() + int64(i)*1000; t < written; t += scrapeEvery.Milliseconds() {
			if t < max(from, r.from) {
				continue
			}
			key := seriesLabels(i, t).String()
			if _, found := slices.BinarySearchFunc(got[key], t, func(x sample, t int64) int { return int(x.t - t) }); !found {
				r.w.Errorf("%s: %s has lost the sample of %s at %s", time.Now().Format(time.DateTime), p.m.id, key, formatTime(t))
				return nil
			}
		}
	}
	return nil
}

// converge checks that all nodes apply the majority's policy soon after the last fault.
func (r *policyRun) converge() {
	r.w.awaitHealthy()
	r.writeToNow()
	time.Sleep(2 * time.Minute)
	want, active := r.majority()
	r.w.must(func(_ context.Context, p *process) error {
		if r.inEffect = p.fsm.RetentionPolicy(); active && r.inEffect.Hash() != want.Hash() {
			return fmt.Errorf("the policy %v is in effect instead of %v", r.inEffect, want)
		}
		return r.checkNothingLost(p)
	})
	r.mu.Lock()
	require.True(r.w, slices.ContainsFunc(r.possible, func(p expiry.Policy) bool { return p.Hash() == r.inEffect.Hash() }))
	r.possible = []expiry.Policy{r.inEffect}
	r.mu.Unlock()

	f := r.w.machines[0].running.Load().fsm
	cutoff, removable := f.Cutoff(), f.RetentionState().Removable()
	got := r.w.compareNodes()
	for key := range r.expected(r.from, r.to) {
		oldest := int64(math.MaxInt64)
		if len(got[key]) > 0 {
			oldest = got[key][0].t
		}
		require.GreaterOrEqual(r.w, oldest, r.gone[key], "samples of %s have come back", key)
		r.gone[key] = max(r.gone[key], min(oldest, max(cutoff, removable.Cutoff(r.series[key].labels))))
		if kept := retentionUnder(want, r.series[key].labels); active && kept != expiry.Forever {
			require.Greater(r.w, oldest, r.to-(kept+cutoffLag).Milliseconds(), "samples of %s have not expired", key)
		}
	}
	r.w.Logf("%s converged on %v", time.Now().Format(time.DateTime), r.inEffect.Hash())
}

// storedInBucket returns the samples in the files of the cluster's own blocks, hidden or not.
func (w *world) storedInBucket(ls labels.Labels) []sample {
	got, err := (&historyLoad{w: w}).readWithTSDB(w.catalog(), math.MaxInt64)
	require.NoError(w, err)
	return got[ls.String()]
}

func since(row []sample, t int64) []sample {
	return slices.DeleteFunc(slices.Clone(row), func(x sample) bool { return x.t < t })
}

func TestBucketRetentionPolicy(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		old, foreign := scraped(ago(20*day), ago(19*day)), scraped(ago(40*day), ago(39*day))
		w.dropLocal()
		for _, ls := range []labels.Labels{orders, refunds} {
			dir := w.blockOf(ls, old)
			w.must(func(ctx context.Context, p *process) error {
				_, err := p.imports.ImportBlocks(ctx, imports.Options{}, dir)
				return err
			})
		}
		sidecar := w.sidecarUpload("a", orders, foreign)
		objects := w.bucket.objectsOf(sidecar)
		w.restart(0)
		w.requireSamples(orders, slices.Concat(foreign, old, written))

		const policy = "rules: [{match: orders, retention: 3d}, {match: refunds, retention: 30d}]"
		w.must(func(ctx context.Context, p *process) error {
			rules, _ := expiry.Parse([]byte(policy))
			got, err := p.longTerm.Retention.PreviewPolicy(ctx, rules, 0)
			require.NoError(w, err)
			require.EqualValues(w, 1, got.Rules[0].Series)
			require.InEpsilon(w, 3*len(old)*2, got.Rules[0].BucketBytes, 0.5, "three days of about two bytes per sample")
			require.Zero(w, got.Rules[0].LocalBytes+got.Rules[1].Series)
			return nil
		})
		w.bucketRetention = 10 * day
		w.machines[0].setPolicy(policy)
		w.restart(0)
		cutoff := written[len(written)-1].t - (3 * day).Milliseconds()
		w.requireSamples(orders, since(written, cutoff))
		w.requireSamples(refunds, old)
		require.Equal(w, old[0], w.storedInBucket(orders)[0], "no block is rewritten during the grace period")
		require.Positive(w, w.gauge("deucalion_retention_hidden_samples"))
		w.restart(expiry.DefaultUndoWindow)
		stored := w.storedInBucket(orders)
		require.True(w, stored[0].t <= cutoff && stored[0].t > cutoff-(2*day).Milliseconds(), "the bucket has orders from %s", formatTime(stored[0].t))
		require.Equal(w, old, w.storedInBucket(refunds), "the rule is longer than the bucket's retention")
		require.True(w, maps.EqualFunc(objects, w.bucket.objectsOf(sidecar), slices.Equal), "a foreign block was changed")

		require.EqualValues(w, 1, w.gauge("deucalion_ship_blocks_awaiting_adoption"))

		// No block is rewritten twice, and a new leader need not examine the blocks again.
		before := w.catalog().Blocks
		require.True(w, slices.ContainsFunc(before, func(b bucket.Block) bool { return b.RuleStamp != 0 }))
		w.restart(day / 2)
		require.Equal(w, before, w.catalog().Blocks)

		// Nodes that have lost the flag do not expire the blocks that the long rule keeps.
		w.machines[0].policy.Store(nil)
		w.restart(0)
		w.requireSamples(refunds, old)

		// Only the blocks that were not rewritten serve their samples again.
		w.bucketRetention = 0
		w.machines[0].setPolicy("rules: []")
		w.restart(0)
		w.requireSamples(orders, slices.Concat(foreign, since(written, stored[0].t)))

		w.machines[0].setPolicy(policy)
		w.restart(0)
		w.restart(expiry.DefaultUndoWindow)
		require.Equal(w, "rewrite", w.adopt(shipper.AdoptRequest{}).Blocks[0].Effect)
		require.True(w, w.isMarked(sidecar), "the adopted block has only expired samples")
	})
}

// A long rule turns the bucket's retention into a default rule. A mistake in that flag must still be
// revocable during the undo window, although such a rule causes rewrites.
func TestBucketDefaultRuleHasAnUndoWindow(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.dropLocal()
		setRetention := func(d, pause time.Duration) {
			w.bucketRetention = d
			w.machines[0].setPolicy("rules: [{match: refunds, retention: 3y}]")
			w.restart(pause)
		}
		setRetention(365*day, 0)
		w.restart(pastGracePeriod)
		setRetention(day, 0)
		lastDay := since(written, written[len(written)-1].t-day.Milliseconds())
		w.requireSamples(orders, lastDay)
		w.restart(71 * time.Hour)
		setRetention(365*day, 0)
		w.requireSamples(orders, written)

		w.must(func(ctx context.Context, p *process) error {
			got, err := p.longTerm.Retention.PreviewPolicy(ctx, expiry.Policy{{Retention: expiry.Forever}}, 6*day)
			require.NoError(w, err)
			require.Positive(w, got.Rules[0].BucketBytes, "the preview counts blocks that expire as a whole")
			return nil
		})
		setRetention(day, 0)
		w.restart(pastGracePeriod)
		w.requireSamples(orders, lastDay)
		require.GreaterOrEqual(w, w.storedInBucket(orders)[0].t, ago(3*day), "the older block is gone")
	})
}
