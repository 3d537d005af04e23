// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

func (w *world) importByAPI(o apiclient.ImportOptions, dirs ...string) (*imports.Report, error) {
	return apiclient.Import(w.Context(), w.machines[0].running.Load().endpoint(), dirs, o, func(int64) {})
}

// inSnapshot returns the samples that a new user snapshot has of a series.
func (w *world) inSnapshot(ls labels.Labels) []sample {
	m := w.machines[0]
	created, err := apiclient.PostForm[struct{ Name string }](w.Context(), m.running.Load().endpoint(), "api/v1/admin/tsdb/snapshot", url.Values{})
	require.NoError(w, err)
	db, err := tsdb.OpenDBReadOnly(filepath.Join(m.dir, "snapshots", created.Name), w.TempDir(), nil)
	require.NoError(w, err)
	defer db.Close()
	readers, err := db.Blocks()
	require.NoError(w, err)
	all := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		var queriers []storage.Querier
		for _, b := range readers {
			q, err := tsdb.NewBlockQuerier(b, mint, maxt)
			require.NoError(w, err)
			queriers = append(queriers, q)
		}
		return storage.NewMergeQuerier(queriers, nil, storage.ChainedSeriesMerge), nil
	})
	got, err := samplesOf(w.Context(), all, 0, math.MaxInt64, named(ls))
	require.NoError(w, err)
	return got[ls.String()]
}

func withValue(row []sample, v float64) (changed []sample) {
	for _, x := range row {
		changed = append(changed, sample{x.t, v})
	}
	return changed
}

func TestImportRefusesConflicts(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		stored := []sample{{ago(0), 1}, {ago(0) + 1, 1}}
		w.push(orders, stored)
		corrected := w.blockOf(orders, append(withValue(stored, 2), sample{ago(0) + 2, 2}))
		for _, dedup := range []imports.Dedup{imports.DedupAuto, imports.DedupNever} {
			_, err := w.importByAPI(apiclient.ImportOptions{Dedup: dedup}, corrected)
			require.ErrorContains(w, err, "2 samples conflict")
			w.requireSamples(orders, stored)
		}
		report, err := w.importByAPI(apiclient.ImportOptions{AcceptGaps: true}, corrected)
		require.NoError(w, err)
		require.EqualValues(w, 2, report.Conflicts)
		w.requireSamples(orders, append(stored, sample{ago(0) + 2, 2}))

		row := hourly(5*time.Hour, 2*time.Hour)
		_, err = w.importByAPI(apiclient.ImportOptions{}, w.blockOf(refunds, row), w.blockOf(refunds, withValue(row, 2)))
		require.ErrorContains(w, err, "3 samples conflict", "between the blocks of one import")
		w.requireSamples(refunds, nil)
	})
}

// A restore sends verified batches.
func TestVerifiedBatchRefusesAnotherHistory(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		scrapes := labels.FromStrings("__name__", "scrape_duration_seconds")
		stored := hourly(12*time.Hour, time.Hour)
		_, err := w.importByAPI(apiclient.ImportOptions{}, w.blockOf(scrapes, stored))
		require.NoError(w, err)
		var shifted []sample
		for _, x := range stored {
			shifted = append(shifted, sample{x.t - 7, x.v})
		}
		restore := apiclient.ImportOptions{Dedup: imports.DedupNever, Batch: &imports.Batch{Verified: true}}
		for _, other := range [][]sample{withValue(stored, -1), shifted} {
			_, err := w.importByAPI(restore, w.blockOf(scrapes, other))
			require.ErrorContains(w, err, imports.ErrOtherHistory.Error())
			w.requireSamples(scrapes, stored)
		}
		_, err = w.importByAPI(restore, w.blockOf(scrapes, stored), w.blockOf(refunds, hourly(40*day, 40*day-time.Hour)))
		require.NoError(w, err, "equal samples are no conflict, and the caller applies the retention")
	})
}

// blockWithInvalidHistogram returns a block of orders that also has a valid sample, and that sample.
func (w *world) blockWithInvalidHistogram() (dir string, valid []sample) {
	at := ago(time.Hour)
	row := promql.Series{
		Metric: orders, Floats: []promql.FPoint{{T: at, F: 1}},
		Histograms: []promql.HPoint{{T: at + 1, H: &histogram.FloatHistogram{ZeroThreshold: math.NaN()}}},
	}
	parent, err := os.MkdirTemp(w.dir, "block-")
	require.NoError(w, err)
	dir, err = tsdb.CreateBlock([]storage.Series{promql.NewStorageSeries(row)}, parent, 0, slog.New(slog.DiscardHandler))
	require.NoError(w, err)
	return dir, []sample{{at, 1}}
}

func TestMigrationLeavesOutInvalidHistograms(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		dir, valid := w.blockWithInvalidHistogram()
		m := w.machines[0]
		m.stop()
		w.moveBlock(dir, m.dir)
		m.start()
		time.Sleep(2 * time.Minute)
		require.Equal(w, valid, w.stored(orders))
		require.Equal(w, map[string]float64{"error": 1}, m.incompleteBlocks())
	})
}

func TestImportRefusesInvalidHistograms(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		dir, valid := w.blockWithInvalidHistogram()
		_, err := w.importByAPI(apiclient.ImportOptions{}, dir)
		require.ErrorContains(w, err, "zero threshold")
		w.requireSamples(orders, nil)
		report, err := w.importByAPI(apiclient.ImportOptions{AcceptGaps: true}, dir)
		require.NoError(w, err)
		require.EqualValues(w, 1, report.Invalid)
		w.requireSamples(orders, valid)
	})
}

func TestImportComparesAllKindsOfValues(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		at := ago(time.Hour)
		floats := func(v float64) promql.Series { return promql.Series{Floats: []promql.FPoint{{T: at, F: v}}} }
		histograms := func(h *histogram.FloatHistogram) promql.Series {
			return promql.Series{Histograms: []promql.HPoint{{T: at, H: h}}}
		}
		usual, otherSum := tsdbutil.GenerateTestFloatHistogram(1), tsdbutil.GenerateTestFloatHistogram(1)
		otherSum.Sum++
		stale := math.Float64frombits(value.StaleNaN)
		for name, tc := range map[string]struct {
			first, second promql.Series
			conflict      bool
		}{
			"nan":       {floats(math.NaN()), floats(math.Copysign(math.NaN(), -1)), false},
			"number":    {floats(math.NaN()), floats(1), true},
			"stale":     {floats(stale), floats(math.NaN()), true},
			"histogram": {histograms(usual), histograms(otherSum), true},
			"type":      {floats(usual.Count), histograms(usual), true},
		} {
			load := func(s promql.Series) error {
				s.Metric = labels.FromStrings("__name__", name)
				parent, err := os.MkdirTemp(w.dir, "block-")
				require.NoError(w, err)
				dir, err := tsdb.CreateBlock([]storage.Series{promql.NewStorageSeries(s)}, parent, 0, slog.New(slog.DiscardHandler))
				require.NoError(w, err)
				_, err = w.importByAPI(apiclient.ImportOptions{}, dir)
				return err
			}
			require.NoError(w, load(tc.first), name)
			require.NoError(w, load(tc.first), "repeat %s", name)
			if tc.conflict {
				require.ErrorContains(w, load(tc.second), "conflict", name)
			} else {
				require.NoError(w, load(tc.second), name)
			}
		}
	})
}

// After a raise of the retention, the nodes keep imported samples of a time that only the bucket has.
func TestSnapshotAgreesWithTheBucketAfterImport(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		foreign := hourly(10*day, 10*day-3*time.Hour)
		w.sidecarUpload("", refunds, foreign)
		w.dropLocal()
		w.retention = 30 * day
		w.restart(0)
		w.awaitCatalog("a lower cutoff", func(c bucket.Catalog) bool { return c.Cutoff < ago(20*day) })
		for _, tc := range []struct {
			series labels.Labels
			first  []sample
		}{{orders, written[:10]}, {refunds, foreign}} {
			dir := w.blockOf(tc.series, withValue(tc.first, -7))
			_, err := w.importByAPI(apiclient.ImportOptions{}, dir)
			require.ErrorContains(w, err, "conflict")
			_, err = w.importByAPI(apiclient.ImportOptions{AcceptGaps: true}, dir)
			require.NoError(w, err)
			require.Equal(w, tc.first, w.inSnapshot(tc.series)[:len(tc.first)])
		}
		w.requireSamples(orders, written)
		w.requireSamples(refunds, foreign)
	})
}

func TestImportRefusesTheDefaultRetention(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: imports.DefaultRetention}, func(w *world) {
		recent := hourly(5*time.Hour, 2*time.Hour)
		dirs := []string{w.blockOf(orders, hourly(40*day, 40*day-time.Hour)), w.blockOf(orders, recent)}
		for _, batch := range []*imports.Batch{nil, {}} {
			_, err := w.importByAPI(apiclient.ImportOptions{Batch: batch, AcceptGaps: true, AcceptSizeLimit: true}, dirs...)
			require.ErrorContains(w, err, "default retention")
			w.requireSamples(orders, nil)
		}
		time.Sleep(time.Minute)
		_, err := w.importByAPI(apiclient.ImportOptions{AcceptDefaultRetention: true}, dirs...)
		require.NoError(w, err)
		w.requireSamples(orders, recent)

		// The rule extends the retention time, but the other series are still left to the default.
		w.machines[0].setPolicy("rules: [{match: refunds, retention: 1y}]")
		w.restart(0)
		old := hourly(40*day, 40*day-time.Hour)
		_, err = w.importByAPI(apiclient.ImportOptions{AcceptGaps: true}, w.blockOf(orders, old))
		require.ErrorContains(w, err, "match no rule")
		w.must(func(context.Context, *process) error {
			_, err := w.importByAPI(apiclient.ImportOptions{}, w.blockOf(refunds, old))
			return err
		})
		w.requireSamples(refunds, old)
	})
}

func TestImportRefusesToMixServers(t *testing.T) {
	withIdleNodes(t, 1, storageFlags{retention: 15 * day}, func(w *world) {
		blockFrom := func(region string, ls labels.Labels, offset time.Duration) string {
			dir := w.blockOf(ls, hourly(9*time.Hour+offset, 2*time.Hour))
			m, err := blocks.ReadMeta(dir)
			require.NoError(w, err)
			text, err := json.Marshal(bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: map[string]string{"region": region}}})
			require.NoError(w, err)
			require.NoError(w, os.WriteFile(filepath.Join(dir, "meta.json"), text, 0o666))
			return dir
		}
		_, err := w.importByAPI(apiclient.ImportOptions{AcceptGaps: true}, blockFrom("eu", orders, 0), blockFrom("us", orders, time.Minute))
		require.ErrorContains(w, err, "have the same series")
		w.requireSamples(orders, nil)
		_, err = w.importByAPI(apiclient.ImportOptions{}, blockFrom("eu", orders, 0), blockFrom("us", refunds, time.Minute))
		require.NoError(w, err, "the series differ")
	})
}
