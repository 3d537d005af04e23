// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"math"
	"os"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/migrate"
)

// startOn restarts m with a block for each row of orders in its data directory. The migration begins
// with the last one.
func (w *world) startOn(m *machine, rows ...[]sample) {
	m.stop()
	for _, row := range rows {
		w.moveBlock(w.blockOf(orders, row), m.dir)
		time.Sleep(time.Millisecond)
	}
	m.start()
}

// requireWarning checks the warning of a query since mint on each running node. "" stands for none.
func (w *world) requireWarning(want string, mint int64) {
	w.Helper()
	for _, m := range w.machines {
		p := m.running.Load()
		if p == nil {
			continue
		}
		_, err := samplesOf(w.Context(), p.longTerm.Queryable, mint, math.MaxInt64, named(orders))
		if want == "" {
			require.NoError(w, err, m.id)
		} else {
			require.ErrorContains(w, err, want, m.id)
		}
	}
}

func (m *machine) incompleteBlocks() map[string]float64 {
	byReason := map[string]float64{}
	for _, s := range m.running.Load().series("deucalion_adopt_incomplete_blocks") {
		if s.GetGauge().GetValue() > 0 {
			byReason[s.GetLabel()[0].GetValue()] = s.GetGauge().GetValue()
		}
	}
	return byReason
}

// The first block belongs in the bucket, which rejects it for a while.
func TestMigrationMovesOn(t *testing.T) {
	withIdleNodes(t, 3, storageFlags{retention: day}, func(w *world) {
		w.bucket = newFlakyBucket(w.rng(5, 0))
		w.restart(0)
		w.bucket.rejectSuffix.Store(new("/index"))
		local, old := hourly(5*time.Hour, time.Hour), hourly(5*day, 4*day)
		m := w.machines[2]
		w.startOn(m, local, old)
		time.Sleep(8 * time.Second)
		require.Equal(w, map[string]float64{"pending": 2}, m.incompleteBlocks())
		w.requireWarning("node n3 has not finished migrating", local[0].t)
		w.requireWarning("", ago(time.Hour))

		time.Sleep(2 * time.Minute)
		require.Equal(w, map[string]float64{"error": 1}, m.incompleteBlocks())
		w.requireWarning("node n3 has failed to migrate", 0)
		w.requireWarning("", local[0].t)
		require.Equal(w, local, w.stored(orders))

		m.stop()
		time.Sleep(time.Minute)
		w.requireWarning("node n3 has failed to migrate", 0)
		m.start()
		time.Sleep(8 * time.Minute)
		require.Equal(w, map[string]float64{"error": 1}, m.incompleteBlocks())

		w.bucket.rejectSuffix.Store(nil)
		time.Sleep(6 * time.Minute)
		require.Empty(w, m.incompleteBlocks())
		w.requireWarning("", 0)
		w.requireSamples(orders, append(old, local...))
	})
}

// The upload of the older block takes ten minutes. Rules wait for it only while its node is
// working.
func TestRulesWaitForMigration(t *testing.T) {
	const ruleFile = `groups: [{name: g, interval: 5s, rules: [
  {record: "orders:6d", expr: "count_over_time(orders[6d])"}, {record: "orders:6h", expr: "count_over_time(orders[6h])"}]}]`
	for _, stalls := range []bool{false, true} {
		withIdleNodes(t, 3, storageFlags{retention: day}, func(w *world) {
			require.NoError(w, os.WriteFile(w.rulePath(), []byte(ruleFile), 0o644))
			w.config += "\nrule_files: [" + w.rulePath() + "]"
			w.bucket = newFlakyBucket(w.rng(5, 0))
			w.restart(0)
			w.bucket.indexUploadMinutes.Store(10)
			old, local := hourly(5*day, 4*day), hourly(5*time.Hour, time.Hour)
			w.startOn(w.machines[2], old, local)
			time.Sleep(8 * time.Minute)
			recorded := func(name string) []sample { return w.stored(labels.FromStrings("__name__", name)) }
			require.Empty(w, recorded("orders:6d"))
			require.NotEmpty(w, recorded("orders:6h"))

			want := len(old) + len(local)
			if stalls {
				w.machines[2].stop()
				want = len(local)
			}
			w.bucket.indexUploadMinutes.Store(0)
			time.Sleep(4 * time.Minute)
			require.NotEmpty(w, recorded("orders:6d"))
			for _, s := range recorded("orders:6d") {
				require.EqualValues(w, want, s.v)
			}
		})
	}
}

// No node of a new cluster may serve a part of the history without a warning.
func TestMigrationWarnsFromTheStart(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		w.config = "global: {}"
		w.startNodes(3)
		defer w.stopAll()
		all := hourly(3*day, 0)
		w.startOn(w.machines[2], all[:24], all[24:48], all[48:])
		complete := map[string]bool{}
		for start := time.Now(); len(complete) < 3; time.Sleep(5 * time.Millisecond) {
			require.Less(w, time.Since(start), time.Minute)
			for _, m := range w.machines {
				p := m.running.Load()
				if p.cluster.Ready() != nil {
					continue
				}
				if got, err := samplesOf(w.Context(), p.longTerm.Queryable, 0, math.MaxInt64, named(orders)); err == nil {
					require.Len(w, got[orders.String()], len(all), m.id)
					complete[m.id] = true
				}
			}
		}
	})
}

func TestMigrationAndRetention(t *testing.T) {
	t.Run("the usual expired block", func(t *testing.T) {
		withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
			w.startOn(w.machines[0], hourly(16*day, 14*day), hourly(14*day, time.Hour))
			time.Sleep(time.Minute)
			require.Empty(w, w.machines[0].incompleteBlocks())
			w.requireWarning("", 0)

			w.restart(20 * day)
			w.push(labels.FromStrings("__name__", "recent"), []sample{{time.Now().UnixMilli(), 1}})
			time.Sleep(2 * time.Minute)
			require.Empty(w, w.machines[0].incompleteBlocks(), "keeping the files is no reason to alert")
		})
	})
	for name, remedy := range map[string]func(w *world, m *machine){
		"raised": func(w *world, _ *machine) { w.retention = 90 * day },
		"accepted": func(w *world, m *machine) {
			for _, block := range migrate.Blocks(m.dir) {
				require.NoError(w, os.RemoveAll(block))
			}
		},
	} {
		t.Run("a forgotten retention is "+name, func(t *testing.T) {
			withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
				m := w.machines[0]
				w.startOn(m, hourly(20*day, 13*day), hourly(13*day, time.Hour))
				time.Sleep(time.Minute)
				require.Equal(w, map[string]float64{"retention": 1}, m.incompleteBlocks())
				w.requireWarning("the retention is too short", 0)
				w.requireWarning("", ago(14*day))

				m.stop()
				remedy(w, m)
				w.restart(0)
				time.Sleep(2 * time.Minute)
				require.Empty(w, m.incompleteBlocks())
				w.requireWarning("", 0)
			})
		})
	}
}
