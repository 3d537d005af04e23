// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// The cluster's scrapes with y are those of a job that the island has not run.
func TestOtherJobOnlyInTheCluster(t *testing.T) {
	for name, c := range map[string]struct {
		local, cluster   string
		cutOff, notFinal bool
		x, up            string
	}{
		"the other job has scraped":  {local: "0:x 60:x", cluster: "70:y", x: "0 60", up: "0"},
		"the same job has scraped":   {local: "0:x 60:x", cluster: "70:x", x: "0", up: "0"},
		"the cluster has failed":     {local: "60:x", cluster: "0:x 60:", x: "60"},
		"a placeholder is no scrape": {local: "60:x", cluster: "61:placeholder", x: "60", up: "60"},
		"a failure ends the series":  {local: "0:x 60:", x: "0 60!", up: "0 60"},
		"failures wait":              {local: "0:x 60:", notFinal: true, x: "0", up: "0"},
		"failures of a cut-off node": {local: "0:x 60:", cluster: "1:x", cutOff: true},
	} {
		o := FilterOptions{Outages: always, Final: !c.notFinal}
		o.ClusterTargets = func() []entry.ScrapeSlot { return []entry.ScrapeSlot{{Target: testTarget.Hash, Job: "other"}} }
		if c.cutOff {
			o.Outages = nil
		}
		got, _ := newNode().play(testTarget, c.local).missing(t, newNode().play(testTarget, c.cluster), o)
		require.Equal(t, c.x, got.format("x"), name)
		require.Equal(t, c.up, got.format("up"), name)
	}
}

// Two jobs write one series each, and a common one. The cluster and two islands skip scrapes at random.
func TestEachIntervalOfEachJobOnce(t *testing.T) {
	const end = 60 * minute
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		jobs := []Writer{
			{Up: named("up"), Job: "a", Hash: 1, Interval: minute},
			{Up: named("up"), Job: "b", Hash: 1 + rng.Uint64N(2), Interval: (1 + rng.Int64N(4)) * minute, Phase: rng.Int64N(3) * 20_000},
		}
		if jobs[1].Interval == minute {
			jobs[1].Phase = 0 // Equal settings give equal schedules.
		}
		nodes, want := []*node{newNode(), newNode(), newNode()}, map[string]map[int64]int{"a": {}, "b": {}}
		for _, n := range nodes {
			for due := int64(0); due < end; due += 20_000 {
				for _, w := range jobs {
					if due%w.Interval == w.Phase && (due < minute || rng.IntN(2) == 0) {
						n.write(w, due+rng.Int64N(2)*500, map[string]float64{"up": 1, "common": 1, w.Job: 1})
						want[w.Job][w.slot(due)] = 1
					}
				}
			}
		}
		cluster := nodes[0]
		for step, island := range []*node{nodes[1], nodes[2], nodes[1], nodes[2]} {
			got, _ := island.missing(t, cluster, FilterOptions{Final: step > 0})
			require.True(t, step < 2 || len(got.samples) == 0, "seed %d: a repeated merge adds %v", seed, got.samples)
			for name, values := range got.samples {
				for at, v := range values {
					require.False(t, value.IsStaleNaN(v), "seed %d: %s ends at %d", seed, name, at)
					cluster.put(name, at, v)
				}
			}
		}
		count := func(w Writer, name string) map[int64]int {
			perSlot := map[int64]int{}
			for at := range cluster.samples[name] {
				perSlot[w.slot(at)]++
			}
			return perSlot
		}
		for _, w := range jobs {
			require.Equal(t, want[w.Job], count(w, w.Job), "seed %d, job %s", seed, w.Job)
		}
		for slot := range want["a"] {
			require.Positive(t, count(jobs[0], "up")[slot], "seed %d at %d", seed, slot)
			require.Positive(t, count(jobs[0], "common")[slot], "seed %d at %d", seed, slot)
		}
	}
}
