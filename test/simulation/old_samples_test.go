// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/migrate"
)

// The scenarios in this file have samples outside the log, which enter the cluster by themselves:
// those of a Prometheus data directory, and those of an island.

// hourly returns one sample per hour between two ages.
func hourly(oldest, newest time.Duration) (row []sample) {
	for t := ago(oldest); t < ago(newest); t += time.Hour.Milliseconds() {
		row = append(row, sample{t, 1})
	}
	return row
}

// withIdleNodes runs play on a cluster that scrapes nothing, and has one recent sample.
func withIdleNodes(t *testing.T, nodes int, flags storageFlags, play func(w *world)) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags, w.config = flags, "global: {external_labels: {cluster: sim}}"
		w.startNodes(nodes)
		defer w.stopAll()
		w.awaitHealthy()
		w.push(labels.FromStrings("__name__", "recent"), []sample{{ago(0), 1}})
		play(w)
	})
}

// moveBlock moves a block into dir, and returns its new path.
func (w *world) moveBlock(block, dir string) string {
	to := filepath.Join(dir, filepath.Base(block))
	require.NoError(w, os.Rename(block, to))
	return to
}

// deleteSeries deletes a metric for all time, as the API does.
func (w *world) deleteSeries(ls labels.Labels) {
	d := entry.Delete{ID: rand.Text(), Mint: math.MinInt64, Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{named(ls)}}}
	w.must(func(ctx context.Context, p *process) error {
		_, err := p.cluster.Requests.Propose(ctx, entry.EncodeDelete(d))
		return err
	})
}

// overflowDeletes makes the cluster forget its earlier deletes, by a selector that fills their log.
func (w *world) overflowDeletes() {
	for range 3 {
		w.deleteSeries(labels.FromStrings("__name__", strings.Repeat("x", 400<<10)))
	}
}

func (m *machine) holdsDeletes() bool { return m.running.Load().fsm.DeletesHeld() }

// keepOldFiles gives each node twenty days of orders and refunds to migrate.
func (w *world) keepOldFiles() (all []sample) {
	all = hourly(20*day, time.Hour)
	for _, m := range w.machines {
		m.stop()
		w.moveBlock(w.blockOf(orders, all), m.dir)
		w.moveBlock(w.blockOf(refunds, all), m.dir)
		m.start()
		require.True(w, m.holdsDeletes(), "before the node is ready")
	}
	w.awaitHealthy()
	time.Sleep(2 * time.Minute)
	return all
}

// stored returns the local samples of a series, even while queries warn about a migration.
func (w *world) stored(ls labels.Labels) []sample {
	w.Helper()
	got, err := w.machines[0].running.Load().dump(named(ls))
	require.NoError(w, err)
	return got[ls.String()]
}

func (w *world) requireFewer(ls labels.Labels, than []sample) {
	w.Helper()
	w.requireWarning("Prometheus data", 0)
	got := w.stored(ls)
	require.NotEmpty(w, got)
	require.Less(w, len(got), len(than))
}

func TestKeptFilesUndoNoDelete(t *testing.T) {
	setRetention := func(w *world, d time.Duration) {
		w.retention = d
		w.restart(0)
		time.Sleep(2 * time.Minute)
	}
	for name, dropOldest := range map[string]struct {
		retention time.Duration
		drop      func(w *world)
	}{
		"raised retention": {15 * day, func(*world) {}},
		"purge and revert": {30 * day, func(w *world) {
			setRetention(w, 5*day)
			w.must(func(ctx context.Context, p *process) error {
				_, err := p.cluster.Requests.Propose(ctx, entry.EncodeClean(rand.Text()))
				return err
			})
			time.Sleep(time.Minute)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withIdleNodes(t, 3, storageFlags{retention: dropOldest.retention}, func(w *world) {
				all := w.keepOldFiles()
				w.deleteSeries(refunds)
				dropOldest.drop(w)
				w.requireFewer(orders, all)

				setRetention(w, 30*day)
				w.requireSamples(orders, all)
				w.requireSamples(refunds, nil)
				require.Zero(w, w.sum("deucalion_adopt_incomplete_blocks"))
				w.compareNodes()

				for _, m := range w.machines {
					require.True(w, m.holdsDeletes())
					for _, block := range migrate.Blocks(m.dir) {
						require.NoError(w, os.RemoveAll(block))
					}
					time.Sleep(2 * time.Second)
					require.False(w, m.holdsDeletes())
				}
			})
		})
	}
}

func TestKeptFilesStayOutOnceDeletesAreForgotten(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		all := w.keepOldFiles()
		w.deleteSeries(refunds)
		w.overflowDeletes()
		w.retention = 30 * day
		w.restart(0)
		time.Sleep(2 * time.Minute)
		require.Empty(w, w.stored(refunds))
		w.requireFewer(orders, all)
		require.EqualValues(w, 2, w.sum("deucalion_adopt_incomplete_blocks"))
		require.False(w, w.machines[0].holdsDeletes())

		w.must(func(ctx context.Context, p *process) error {
			_, err := p.imports.ImportBlocks(ctx, imports.Options{}, migrate.Blocks(p.dir)...)
			return err
		})
		require.Equal(w, all, w.stored(refunds))
	})
}

// A delete arrives after the caller of an import has applied the known ones. The older samples go
// straight to the bucket.
func TestDeleteDuringImport(t *testing.T) {
	for name, row := range map[string][]sample{"local": hourly(3*time.Hour, 0), "bucket": hourly(5*day, 4*day)} {
		t.Run(name, func(t *testing.T) {
			withIdleNodes(t, 1, storageFlags{retention: day}, func(w *world) {
				if name == "bucket" {
					w.bucket = newFlakyBucket(w.rng(5, 0))
					w.restart(0)
				}
				time.Sleep(5 * time.Minute)
				p := w.machines[0].running.Load()
				applied, _ := p.fsm.Applied()
				options := imports.Options{DeletesApplied: &applied}
				w.deleteSeries(refunds)
				_, err := p.imports.ImportBlocks(w.Context(), options, w.blockOf(refunds, row))
				require.ErrorContains(w, err, "deleted during their import")
				_, err = p.imports.ImportBlocks(w.Context(), options, w.blockOf(orders, row))
				require.NoError(w, err, "the delete does not match")
				w.requireSamples(orders, row)
				w.requireSamples(refunds, nil)
			})
		})
	}
}

func TestBlocksAddedToRunningNode(t *testing.T) {
	row := hourly(2*day, day)
	for name, play := range map[string]func(w *world, m *machine){
		"a slow copy": func(w *world, m *machine) {
			from := w.blockOf(orders, row)
			to := filepath.Join(m.dir, filepath.Base(from))
			require.NoError(w, os.Mkdir(to, 0o755))
			for _, part := range []string{"meta.json", "index", "chunks"} {
				time.Sleep(time.Minute)
				require.Empty(w, w.stored(orders))
				w.moveBlock(filepath.Join(from, part), to)
				if part == "index" {
					require.EqualValues(w, 1, w.sum("deucalion_adopt_incomplete_blocks"))
				}
			}
			time.Sleep(30 * time.Second)
			w.requireSamples(orders, row)
			require.Zero(w, w.sum("deucalion_adopt_incomplete_blocks"))
		},
		"a block from before a delete": func(w *world, m *machine) {
			old := w.blockOf(orders, row)
			w.deleteSeries(orders)
			w.moveBlock(old, m.dir)
			w.moveBlock(w.blockOf(refunds, row), m.dir)
			time.Sleep(30 * time.Second)
			w.requireSamples(refunds, row)
			w.requireSamples(orders, nil)
		},
		"a backfill after a delete": func(w *world, m *machine) {
			w.deleteSeries(orders)
			w.overflowDeletes()
			time.Sleep(5 * time.Second)
			w.moveBlock(w.blockOf(orders, row), m.dir)
			time.Sleep(30 * time.Second)
			w.requireSamples(orders, row)
			w.restart(0)
			require.True(w, m.holdsDeletes())
			require.Zero(w, w.sum("deucalion_adopt_incomplete_blocks"))
		},
		"a block among the live ones": func(w *world, m *machine) {
			block := w.moveBlock(w.blockOf(orders, row), filepath.Join(m.dir, "live"))
			time.Sleep(3 * time.Minute)
			require.EqualValues(w, 1, w.sum("deucalion_adopt_failures_total"))
			m.kill(false)
			w.restart(0)
			w.requireSamples(orders, row)
			require.Equal(w, []string{filepath.Join(m.dir, filepath.Base(block))}, migrate.Blocks(m.dir))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withIdleNodes(t, 1, storageFlags{}, func(w *world) {
				require.False(w, w.machines[0].holdsDeletes())
				play(w, w.machines[0])
			})
		})
	}
}

// withDownIsland runs whileDown while the only node that has scraped during an outage is down. It
// then starts that node, and calls check with the numbers of samples of each metric in the outage.
func withDownIsland(t *testing.T, whileDown func(w *world, island *machine), check func(w *world, island *machine, count func(string) int)) {
	inWorld(t, 1, 1, func(w *world) {
		x := &weather{w: w}
		defer x.serve()()
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		w.deleteSeries(labels.FromStrings("__name__", "up")) // It precedes the samples, so it must spare them.
		time.Sleep(time.Minute)
		island := w.machines[2]
		w.machines[0].kill(false)
		w.machines[1].kill(false)
		from := time.Now().Add(time.Minute)
		time.Sleep(3 * time.Minute)
		to := time.Now()
		island.kill(false)
		w.machines[0].start()
		w.machines[1].start()
		time.Sleep(time.Minute)
		whileDown(w, island)
		island.start()
		require.True(w, island.holdsDeletes())
		w.awaitHealthy()
		time.Sleep(time.Minute)
		require.NoDirExists(w, filepath.Join(island.dir, "island"))
		require.False(w, island.holdsDeletes())
		check(w, island, func(metric string) (n int) {
			for key, row := range w.compareNodes() {
				for _, s := range row {
					if strings.HasPrefix(key, fmt.Sprintf("{__name__=%q", metric)) && from.UnixMilli() < s.t && s.t < to.UnixMilli() {
						n++
					}
				}
			}
			return n
		})
	})
}

func TestIslandIsDownDuringDelete(t *testing.T) {
	const outageScrapes = 7 * targets
	storm := labels.FromStrings("__name__", "storm")
	t.Run("known deletes", func(t *testing.T) {
		withDownIsland(t, func(w *world, _ *machine) { w.deleteSeries(storm) }, func(w *world, _ *machine, count func(string) int) {
			require.GreaterOrEqual(w, count("up"), outageScrapes)
			require.Zero(w, count("storm"))
		})
	})
	t.Run("forgotten deletes", func(t *testing.T) {
		withDownIsland(t, func(w *world, _ *machine) {
			w.deleteSeries(storm)
			w.overflowDeletes()
		}, func(w *world, island *machine, count func(string) int) {
			require.Zero(w, count("storm"))
			require.Positive(w, w.sum("deucalion_island_failures_total"))
			aside, err := filepath.Glob(filepath.Join(island.dir, "island-unmerged-*"))
			require.NoError(w, err)
			require.Len(w, aside, 1)
			w.must(func(ctx context.Context, p *process) error {
				_, err := p.imports.ImportBlocks(ctx, imports.Options{}, migrate.Blocks(aside[0])...)
				return err
			})
			require.GreaterOrEqual(w, count("storm"), outageScrapes)
		})
	})
	t.Run("store of an earlier release", func(t *testing.T) {
		withDownIsland(t, func(w *world, island *machine) {
			record, err := filepath.Glob(filepath.Join(island.dir, "island", "last-delete-*"))
			require.NoError(w, err)
			require.Len(w, record, 1)
			require.NoError(w, os.Remove(record[0]))
		}, func(w *world, _ *machine, count func(string) int) {
			require.GreaterOrEqual(w, count("up"), outageScrapes)
		})
	})
}
