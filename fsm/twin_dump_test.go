// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// dumps lists the read paths through which all samples are compared.
var dumps = []struct {
	name string
	dump func(*twin, *FSM, int64, int64) string
}{
	{"by Next", func(w *twin, f *FSM, mint, maxt int64) string { return dumpQueryable(w, f, mint, maxt, false) }},
	{"by Seek", func(w *twin, f *FSM, mint, maxt int64) string { return dumpQueryable(w, f, mint, maxt, true) }},
	{"exact", func(w *twin, f *FSM, mint, maxt int64) string {
		return dumpQueryable(w, f.ExactQueryable(), mint, maxt, false)
	}},
	{"by chunks", func(w *twin, f *FSM, mint, maxt int64) string { return dumpChunks(w, w.Context(), f, mint, maxt) }},
	{"by stored chunks", func(w *twin, f *FSM, mint, maxt int64) string {
		return dumpChunks(w, seriesutil.WithFlags(w.Context(), seriesutil.StoredChunks), f, mint, maxt)
	}},
}

var everything = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+")

func dumpQueryable(w *twin, qa promstorage.Queryable, mint, maxt int64, seek bool) string {
	q, err := qa.Querier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	ss := q.Select(w.Context(), true, &promstorage.SelectHints{Start: mint, End: maxt}, everything)
	var sb strings.Builder
	var it chunkenc.Iterator
	for ss.Next() {
		it = ss.At().Iterator(it)
		dumpSeries(w, &sb, ss.At().Labels(), it, mint, seek)
	}
	require.NoError(w, ss.Err())
	return sb.String()
}

// newestOf formats the newest sample of each series, using the query hints in ctx.
func newestOf(w *twin, ctx context.Context, f *FSM, mint, maxt int64) string {
	q, err := f.Querier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	ss := q.Select(ctx, true, &promstorage.SelectHints{Start: mint, End: maxt}, everything)
	var sb strings.Builder
	var it chunkenc.Iterator
	for ss.Next() {
		it = ss.At().Iterator(it)
		newest := ""
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			newest = sampleText(it, vt)
		}
		require.NoError(w, it.Err())
		if newest != "" {
			fmt.Fprintf(&sb, "%s:%s\n", ss.At().Labels(), newest)
		}
	}
	require.NoError(w, ss.Err())
	return sb.String()
}

func dumpSeries(w *twin, sb *strings.Builder, ls labels.Labels, it chunkenc.Iterator, mint int64, seek bool) {
	vt := chunkenc.ValNone
	if seek {
		vt = it.Seek(mint)
	} else {
		vt = it.Next()
	}
	line := ""
	for ; vt != chunkenc.ValNone; vt = it.Next() {
		line += sampleText(it, vt)
	}
	require.NoError(w, it.Err())
	if line != "" {
		fmt.Fprintf(sb, "%s:%s\n", ls, line)
	}
}

func sampleText(it chunkenc.Iterator, vt chunkenc.ValueType) string {
	x := storage.SampleAt(it, vt)
	return fmt.Sprintf(" %d=%s", x.T, valueAndStartText(x))
}

func dumpChunks(w *twin, ctx context.Context, f *FSM, mint, maxt int64) string {
	q, err := f.ChunkQuerier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	ss := q.Select(ctx, true, nil, everything)
	var sb strings.Builder
	var it chunks.Iterator
	for ss.Next() {
		line := ""
		for it = ss.At().Iterator(it); it.Next(); {
			samples := it.At().Chunk.Iterator(nil)
			for vt := samples.Next(); vt != chunkenc.ValNone; vt = samples.Next() {
				line += sampleText(samples, vt)
			}
			require.NoError(w, samples.Err())
		}
		require.NoError(w, it.Err())
		fmt.Fprintf(&sb, "%s:%s\n", ss.At().Labels(), line)
	}
	require.NoError(w, ss.Err())
	return sb.String()
}

func labelsOf(w *twin, f *FSM, mint, maxt int64, name string) (names, values []string) {
	q, err := f.Querier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	names, _, err = q.LabelNames(w.Context(), nil)
	require.NoError(w, err)
	values, _, err = q.LabelValues(w.Context(), name, nil)
	require.NoError(w, err)
	return nilIfEmpty(names), nilIfEmpty(values)
}

// seriesOf returns the label "i" of each matching series that has samples, queried in the same way
// as /api/v1/series.
func seriesOf(w *twin, f *FSM, mint, maxt int64, m *labels.Matcher) (out []string) {
	q, err := f.Querier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	ss := q.Select(w.Context(), true, &promstorage.SelectHints{Start: mint, End: maxt, Func: "series"}, m)
	for ss.Next() {
		out = append(out, ss.At().Labels().Get("i"))
	}
	require.NoError(w, ss.Err())
	slices.Sort(out)
	return out
}

// valuesOf is like seriesOf, but uses LabelValues.
func valuesOf(w *twin, f *FSM, mint, maxt int64, m *labels.Matcher) []string {
	q, err := f.Querier(mint, maxt)
	require.NoError(w, err)
	defer q.Close()
	out, _, err := q.LabelValues(w.Context(), "i", nil, m)
	require.NoError(w, err)
	return nilIfEmpty(out)
}

func nilIfEmpty(s []string) []string {
	if len(s) == 0 {
		return nil
	}
	return s
}

func exemplarDump(w interface {
	require.TestingT
	Context() context.Context
}, f *FSM,
) string {
	q, err := f.ExemplarQuerier(w.Context())
	require.NoError(w, err)
	res, err := q.Select(math.MinInt64, math.MaxInt64, []*labels.Matcher{everything})
	require.NoError(w, err)
	var lines []string
	for _, r := range res {
		l := r.SeriesLabels.String()
		for _, e := range r.Exemplars {
			l += " " + exemplarText(e)
		}
		lines = append(lines, l)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func tableDump(f *FSM) string {
	owners := map[uint64]string{}
	all, owned := f.replicated.table.Load().Copy().List()
	for _, o := range owned {
		for _, id := range o.Series {
			owners[id] = o.Name
		}
	}
	var rows []string
	for _, s := range all {
		rows = append(rows, fmt.Sprintf("%06d %d %s %s", s.ID, s.LastT, s.Labels, owners[s.ID]))
	}
	known, _ := f.replicated.table.Load().Senders.List() // Unlike Replicas, this includes senders without samples.
	for _, r := range known {
		rows = append(rows, fmt.Sprint("replica ", r))
	}
	slices.Sort(rows)
	return fmt.Sprintf("next %d, stored up to %d\n%s", f.replicated.table.Load().NextID, f.replicated.storedTo, strings.Join(rows, "\n"))
}

// kindDump formats the state that the model does not track, to compare replicas with each other.
func kindDump(f *FSM) string {
	var rows []string
	all, _ := f.replicated.table.Load().Copy().List()
	for _, s := range all {
		rows = append(rows, fmt.Sprintf("%06d %d", s.ID, s.Kind))
	}
	slices.Sort(rows)
	return fmt.Sprint(f.replicated.minValidTime, f.replicated.requestIDs.order, rows)
}

// dumpDirectory reads a user snapshot with Prometheus's TSDB.
func dumpDirectory(w *twin, dir string) string {
	o := tsdb.DefaultOptions()
	o.RetentionDuration = 0
	db, err := tsdb.Open(dir, nil, nil, o, nil)
	require.NoError(w, err)
	defer db.Close()
	return dumpQueryable(w, db, -1<<50, 1<<50, false)
}
