// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
)

const (
	// chosenRetention is longer than the default, and than any mistake.
	chosenRetention = 30 * day
	// sparseInterval is the time between samples. It is long because each costs a block in the bucket.
	sparseInterval = 19 * time.Hour
	// retentionDelay is how long queries may take to follow a change of the settings.
	retentionDelay = 5 * time.Second
	// retentionInterval is how often the leader moves the cutoffs if the settings do not change.
	retentionInterval = 30 * time.Second
)

// defaultFlags are those of a node that has only an ID, the cluster key and its peers.
var defaultFlags = storageFlags{retention: 15 * day, unlabeled: true}

// TestRetentionChanges shortens every kind of retention, and adds and wipes nodes that have default
// settings. After each step, it compares the samples of all nodes with retentionModel.
func TestRetentionChanges(t *testing.T) {
	for seed := range seedsForLongRuns(t, longRunCost) {
		for _, withBucket := range []bool{false, true} {
			t.Run(fmt.Sprint("bucket=", withBucket), func(t *testing.T) {
				inWorld(t, seed, 0, func(w *world) { w.runRetentionChanges(withBucket) })
			})
		}
	}
}

type retentionRun struct {
	*historyLoad
	retention retentionModel
	faults    int // the number of faults so far
}

func (w *world) runRetentionChanges(withBucket bool) {
	chosen := retentionSettings{local: chosenRetention}
	if withBucket {
		w.bucket = newFlakyBucket(w.rng(5, 0))
		chosen = retentionSettings{local: 8 * day, bucket: chosenRetention}
	}
	start := time.Now().Add(-chosenRetention).UnixMilli()
	r := &retentionRun{
		historyLoad: &historyLoad{w: w, model: model{series: map[string]*seriesModel{}}, rng: w.rng(6, 0), from: start, to: start},
		retention:   retentionModel{current: chosen, removable: map[string]int64{}},
	}
	w.config, w.retention, w.bucketRetention = "global: {}", chosen.local, chosen.bucket
	w.editConfig = func(m *machine, c *config.Config) {
		c.GlobalConfig.ExternalLabels = cmp.Or(m.flagOverride, &w.storageFlags).externalLabels()
	}
	w.startNodes(1)
	defer w.stopAll()
	r.pass(0)

	r.addDefaultNodes()
	r.pass(pastGracePeriod) // Otherwise the undo window could cover up for the new nodes.
	r.rollOut(chosen)
	for _, shorten := range r.mistakes() {
		r.revertInTime(shorten)
	}

	// A rule that is longer than the retention time changes how the other series expire.
	if r.rng.IntN(2) == 0 {
		chosen.policy = parsePolicy(r.w, `rules: [{match: '{i="1"}', retention: 3y}, {match: '{i="2"}', retention: 20d}]`)
		r.rollOut(chosen)
	}
	r.revertInTime(r.mistakes()...)
	r.revertOnNewDisks()
	r.revertTooLate()
}

// mistake shortens one kind of retention.
type mistake func(retentionSettings) retentionSettings

// mistakes returns one mistake of each kind, in random order.
func (r *retentionRun) mistakes() []mistake {
	shorter := func(d time.Duration) time.Duration { return (d/10 + upTo(r.rng, d/2)).Truncate(time.Minute) }
	all := []mistake{
		func(s retentionSettings) retentionSettings {
			s.local = shorter(s.local)
			return s
		},
		func(s retentionSettings) retentionSettings {
			selectors := []string{`{i="1"}`, `{i!="1"}`, `{i=~"[0-2]"}`}
			selector := selectors[r.rng.IntN(len(selectors))]
			s.policy = parsePolicy(r.w, fmt.Sprintf(`rules: [{match: '%s', retention: %dd}]`, selector, 1+r.rng.IntN(12)))
			return s
		},
	}
	if r.w.bucket != nil {
		all = append(all, func(s retentionSettings) retentionSettings {
			s.bucket = shorter(s.bucket)
			return s
		})
	}
	r.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// revertInTime stacks mistakes, and reverts them an hour before the window of the first one ends.
func (r *retentionRun) revertInTime(mistakes ...mistake) {
	chosen, deadline := r.retention.current, time.Now().Add(undoWindow-time.Hour)
	for i, shorten := range mistakes {
		r.rollOut(shorten(r.retention.current))
		r.w.injectFault(r.faults)
		r.faults++
		r.pass(time.Until(deadline) / time.Duration(len(mistakes)-i))
	}
	r.rollOut(chosen)
}

// revertOnNewDisks gives a majority empty disks and default settings before a mistake, and again
// while it hides samples. The new disks must receive the hidden samples too.
func (r *retentionRun) revertOnNewDisks() {
	chosen := r.retention.current
	r.wipeMajority()
	r.rollOut(r.allMistakes())
	r.wipeMajority()
	r.rollOut(chosen)
}

func (r *retentionRun) allMistakes() retentionSettings {
	s := r.retention.current
	for _, shorten := range r.mistakes() {
		s = shorten(s)
	}
	return s
}

// revertTooLate lets the window of a mistake end while that of a second one is open. The samples
// that only the second one hides must return, and those that both expire must be gone.
func (r *retentionRun) revertTooLate() {
	chosen, first := r.retention.current, r.allMistakes()
	r.rollOut(first)
	r.pass(2 * day)
	second := first
	second.local, second.bucket = first.local/2, first.bucket/2
	r.rollOut(second)
	r.pass(pastGracePeriod - 2*day)
	r.rollOut(first)

	newest := r.to
	if r.w.bucket != nil {
		// A rewrite waits for the window, and its input then stays for the deletion delay.
		r.pass(pastGracePeriod)
		r.pass(pastGracePeriod)
		r.requireGone("the bucket", r.allInBucket(), first, newest-blockSpan.Milliseconds())
	}
	r.rollOut(chosen)
	for _, m := range r.w.machines {
		got, err := r.query(m)
		require.NoError(r.w, err)
		r.requireGone(m.id, got, first, newest)
	}
}

// requireGone fails if got has a sample that the settings expire at the time now.
func (r *retentionRun) requireGone(where string, got map[string][]sample, s retentionSettings, now int64) {
	require.NotEmpty(r.w, got, where)
	for key, row := range got {
		_, atMost := s.keeps(r.series[key].labels)
		require.Len(r.w, row, len(since(row, now-atMost.Milliseconds())), "%s still has samples of %s after the undo window", where, key)
	}
}

// allInBucket returns the samples of every block in the bucket, including those that are retired.
func (r *retentionRun) allInBucket() map[string][]sample {
	var all bucket.Catalog
	for name := range r.w.bucket.Objects() {
		id, isBlock := strings.CutSuffix(name, "/index")
		if isBlock {
			all.Blocks = append(all.Blocks, bucket.Block{ULID: ulid.MustParse(id), Owner: bucket.Own, MaxTime: math.MaxInt64})
		}
	}
	got, err := r.readWithTSDB(all, math.MaxInt64)
	require.NoError(r.w, err)
	return got
}

// addDefaultNodes grows a single node into a cluster of three.
func (r *retentionRun) addDefaultNodes() {
	w := r.w
	for range 2 {
		w.nodeCount++
		m := &machine{w: w, id: fmt.Sprint("n", w.nodeCount), ip: fmt.Sprint("10.0.0.", w.nodeCount), bootstrapExpect: 1, flagOverride: &defaultFlags}
		w.giveEmptyDisk(m)
		w.machines = append(w.machines, m)
	}
	w.machines[0].bootstrapExpect = len(w.machines)
	r.checkAfter("adding two nodes with default settings")
}

// wipeMajority gives two nodes empty disks and default settings, and then leaves them on their own.
func (r *retentionRun) wipeMajority() {
	order := r.rng.Perm(len(r.w.machines))
	for _, i := range order[1:] {
		m := r.w.machines[i]
		m.kill(false)
		r.w.giveEmptyDisk(m)
		m.flagOverride = &defaultFlags
		m.policy.Store(nil)
		r.w.awaitHealthy()
	}
	r.w.machines[order[0]].stop()
	time.Sleep(retentionDelay)
	r.checkAfter("wiping two nodes, which have default settings")
}

// rollOut changes the settings node by node. Flags need a restart, and a policy only a reload.
func (r *retentionRun) rollOut(s retentionSettings) {
	if s.policy == nil && r.retention.current.policy != nil {
		s.policy = parsePolicy(r.w, "rules: []") // This is the documented way to remove a policy.
	}
	began := time.Now()
	r.w.retention, r.w.bucketRetention = s.local, s.bucket
	for _, i := range r.rng.Perm(len(r.w.machines)) {
		m := r.w.machines[i]
		if m.running.Load().storageFlags != r.w.storageFlags {
			m.stop()
		}
		m.flagOverride = nil
		m.loadPolicy(s.policy)
		r.w.awaitHealthy()
		sleepUpTo(r.rng, 2*time.Second)
	}
	r.retention.advance(r.series)
	r.retention.replace(s, began)
	r.checkAfter("a change to " + s.String())
}

// pass stops all nodes for a while, and then writes the samples of that time.
func (r *retentionRun) pass(d time.Duration) {
	r.w.restartAfter(d)
	for now := time.Now().UnixMilli(); r.to < now; {
		next := min(now, r.to+sparseInterval.Milliseconds())
		r.to = max(r.to, next-scrapeEvery.Milliseconds())
		r.append(next)
	}
	time.Sleep(retentionInterval)
	r.checkAfter(fmt.Sprint("a pause of ", d.Round(time.Minute)))
}

func (r *retentionRun) query(m *machine) (got map[string][]sample, err error) {
	ctx, cancel := context.WithTimeout(r.w.Context(), time.Minute)
	defer cancel()
	p := m.running.Load()
	if err := p.catchUp(ctx); err != nil {
		return nil, err
	}
	return samplesOf(ctx, p.longTerm.Queryable, r.from, r.to, everything)
}

// checkAfter compares the nodes with the model, once the leader has had the time to react to a step.
func (r *retentionRun) checkAfter(step string) {
	r.w.Logf("%s %s", time.Now().Format(time.DateTime), step)
	r.w.awaitHealthy()
	time.Sleep(retentionDelay)
	r.retention.advance(r.series)
	written := r.expected(r.from, r.to)
	for _, m := range r.w.machines {
		if m.running.Load().bucket != r.w.bucket {
			continue // A node without the bucket's configuration cannot query the history.
		}
		got, err := r.query(m)
		require.NoError(r.w, err, "%s after %s", m.id, step)
		for key, s := range r.series {
			require.NoError(r.w, r.retention.check(s.labels, written[key], got[key], r.to), "%s after %s", m.id, step)
		}
	}
}
