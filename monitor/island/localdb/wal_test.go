// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

func samplesOfAllKinds(at int64) map[string]own.Sample {
	return map[string]own.Sample{
		"float":           {T: at, V: float64(at)},
		"start":           {ST: 1, T: at, V: float64(at)},
		"histogram":       {T: at, H: tsdbutil.GenerateTestHistogram(at)},
		"gauge":           {T: at, H: tsdbutil.GenerateTestGaugeHistogram(at)},
		"float histogram": {ST: 1, T: at, FH: tsdbutil.GenerateTestFloatHistogram(at)},
		"custom":          {T: at, H: tsdbutil.GenerateTestCustomBucketsHistogram(at)},
		"float custom":    {T: at, FH: tsdbutil.GenerateTestCustomBucketsFloatHistogram(at)},
	}
}

func requireAllKinds(t *testing.T, in storage.Queryable, hasStarts bool, times ...int64) {
	t.Helper()
	q, err := in.Querier(0, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	set, series := q.Select(t.Context(), false, nil, AllSeries), 0
	for ; set.Next(); series++ {
		name, it := set.At().Labels().Get("__name__"), set.At().Iterator(nil)
		for _, at := range times {
			want, got := samplesOfAllKinds(at)[name], own.SampleAt(it, it.Next())
			require.Equal(t, at, got.T, name)
			require.True(t, want.Same(got), name)
			if hasStarts {
				require.Equal(t, want.ST, got.ST, name)
			}
		}
		require.Equal(t, chunkenc.ValNone, it.Next(), name)
	}
	require.NoError(t, set.Err())
	require.Len(t, samplesOfAllKinds(1), series)
}

// The directory keeps the format of a tsdb.DB, also after a crash.
func TestSamplesSurviveInTheFormatOfTSDB(t *testing.T) {
	for _, hasStarts := range []bool{false, true} {
		d := newTestDB(t, 2*testMinFree)
		for _, at := range []int64{10, 20, 30} {
			d.crash()
			d.opts.StartTimestamps = hasStarts
			require.NoError(t, d.Maintain(t.Context()))
			app := d.Appender(t.Context())
			for name, x := range samplesOfAllKinds(at) {
				_, err := app.Append(0, labels.FromStrings("__name__", name), x.ST, x.T, x.V, x.H, x.FH, storage.AOptions{})
				require.NoError(t, err)
			}
			require.NoError(t, app.Commit())
		}
		require.NotEmpty(t, d.parts.Load().blocks)
		copied := t.TempDir()
		require.NoError(t, os.CopyFS(copied, os.DirFS(d.samplesDir())))
		db, err := blockfile.OpenDB(copied, nil, nil, *tsdb.DefaultOptions())
		require.NoError(t, err)
		requireAllKinds(t, db, false, 10, 20, 30)
		require.NoError(t, db.Close())

		d.crash()
		requireAllKinds(t, d, hasStarts, 10, 20, 30)
	}
}

// A store of 0.8.0 has blocks, a checkpoint, and deletes in both its blocks and its log.
func TestStoreOfTSDBOpens(t *testing.T) {
	d := newTestDB(t, 0)
	db, err := blockfile.OpenDB(d.samplesDir(), nil, nil, *tsdb.DefaultOptions())
	require.NoError(t, err)
	db.DisableCompactions()
	var times []int64
	for n := range int64(12) {
		times = append(times, n*time.Hour.Milliseconds())
		app := db.Appender(t.Context())
		for _, name := range []string{"a", "b"} {
			_, err := app.Append(0, labels.FromStrings("__name__", name), times[n], 1)
			require.NoError(t, err)
		}
		require.NoError(t, errors.Join(app.Commit(), db.Compact(t.Context())))
	}
	require.NoError(t, db.Delete(t.Context(), times[1], times[10], labels.MustNewMatcher(labels.MatchEqual, "__name__", "b")))
	require.NoError(t, db.Close())
	_, _, err = wlog.LastCheckpoint(d.logDir())
	require.NoError(t, err)

	want := map[string][]int64{"a": times, "b": {times[0], times[11]}}
	d.restart()
	require.Equal(t, want, d.stored())
	d.free.Store(2 * testMinFree)
	require.NoError(t, d.Maintain(t.Context()))
	d.crash()
	require.Equal(t, want, d.stored())
}

// A power failure tears the log, and loses the file of the writers, which was not synced yet.
func TestPowerFailureKeepsTheWritersOfAllSeries(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	a := labels.FromStrings("__name__", "a")
	d.Writers.Record(writers.Writer{Job: "job", Hash: 1, Interval: 10}, 1, []writers.Sample{{Hash: labels.StableHash(a), T: 1}})
	d.scrape(1)
	d.scrape(2)
	segment := wlog.SegmentName(d.logDir(), 0)
	info, err := os.Stat(segment)
	require.NoError(t, errors.Join(err, d.Close()))
	require.NoFileExists(t, d.writersFile())
	require.NoError(t, os.Truncate(segment, info.Size()-20))
	d.DB = nil

	for _, at := range []int64{3, 4} {
		d.restart()
		w, found := d.Writers.Target(a)
		require.True(t, found)
		require.Equal(t, "job", w.Job)
		app := d.Appender(t.Context()) // Without Maintain, so that the torn segment stays.
		_, err := app.Append(0, a, 0, at, 1, nil, nil, storage.AOptions{})
		require.NoError(t, errors.Join(err, app.Commit(), d.Save(), d.Close()))
		d.DB = nil
	}
	d.restart()
	require.Equal(t, []int64{1, 3, 4}, d.stored()["a"])
}

// The log still has the deleted samples, so a crash before the flush must apply the delete again.
func TestCrashBringsNoDeletedSamplesBack(t *testing.T) {
	for _, isFlushed := range []bool{false, true} {
		d := newTestDB(t, 2*testMinFree)
		d.scrape(1)
		a := labels.MustNewMatcher(labels.MatchEqual, "__name__", "a")
		_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{a}}}))
		require.NoError(t, errors.Join(err, d.Complete()))
		want := map[string][]int64{"b": {1}}
		if isFlushed {
			d.scrape(2)
			want = map[string][]int64{"a": {2}, "b": {1, 2}}
		}
		d.crash()
		require.NoError(t, d.Complete())
		require.Equal(t, want, d.stored())
	}
}

func TestAppendKeepsTheOrderOfASeries(t *testing.T) {
	d, ls := newTestDB(t, 2*testMinFree), labels.FromStrings("__name__", "a")
	add := func(app *Appender, at int64, h *histogram.Histogram) error {
		_, err := app.Append(0, ls, 0, at, 1, h, nil, storage.AOptions{})
		return err
	}
	slow := d.Appender(t.Context())
	require.NoError(t, add(slow, 5, nil))
	d.scrape(10)
	app := d.Appender(t.Context())
	require.NoError(t, add(app, 10, nil))
	require.ErrorIs(t, add(app, 10, tsdbutil.GenerateTestHistogram(1)), storage.ErrDuplicateSampleForTimestamp)
	require.ErrorIs(t, add(app, 9, nil), storage.ErrOutOfOrderSample)
	require.ErrorIs(t, add(app, -Window.Milliseconds(), nil), storage.ErrOutOfBounds)
	require.NoError(t, errors.Join(add(app, 12, nil), add(app, 11, nil), add(app, 12, nil), app.Commit(), slow.Commit()))
	require.Equal(t, []int{1, 1}, []int{app.Late, slow.Late})
	require.Equal(t, []int64{10, 12}, d.stored()["a"])
}

func TestFailedWriteKeepsTheSamples(t *testing.T) {
	d := newTestDB(t, 2*testMinFree)
	d.scrape(1)
	require.NoError(t, d.parts.Load().active().log.file.Close())
	d.scrape(2)
	require.True(t, d.writeFailed.Load())
	d.scrape(3)
	d.restart()
	require.Equal(t, []int64{1, 2, 3}, d.stored()["a"])
	require.NoDirExists(t, filepath.Join(d.dataDir, "island", "samples", "wal.tmp"))
}
