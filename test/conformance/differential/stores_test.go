// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"context"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

func openStore(t testing.TB) *storage.Store {
	store, err := storage.Open(storage.Options{Dir: filepath.Join(t.TempDir(), "live"), Manual: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

func write(t testing.TB, store *storage.Store, all []series) {
	a := store.Appender()
	for _, s := range all {
		var ref storage.Ref
		for _, x := range s.samples {
			a.Append(&ref, s.labels, x)
		}
	}
	require.NoError(t, a.Commit())
}

// loadStore spreads the samples over blocks, a frozen memtable and the active one. Some samples
// arrive late, in their own memtable or in a later one.
func loadStore(t testing.TB, r random, all []series) *storage.Store {
	ends := []int64{dataStart + r.Int64N(hour), dataStart + hour + r.Int64N(hour), dataStart + 2*hour + r.Int64N(hour), math.MaxInt64}
	rounds := make([][]series, len(ends))
	for _, s := range all {
		punctual, late := make([][]storage.Sample, len(ends)), make([][]storage.Sample, len(ends))
		hasLate := r.oneIn(5)
		for _, x := range s.samples {
			round, _ := slices.BinarySearch(ends, x.T)
			if hasLate && r.oneIn(100) {
				round = min(round+r.IntN(2), len(ends)-1)
				late[round] = append(late[round], x)
			} else {
				punctual[round] = append(punctual[round], x)
			}
		}
		for i := range rounds {
			rounds[i] = append(rounds[i], series{s.labels, append(punctual[i], late[i]...)})
		}
	}
	store := openStore(t)
	for _, round := range rounds[:2] {
		store.SetFloatEncoding(oneOf(r, chunkenc.EncXOR, chunkenc.EncXOR2))
		write(t, store, round)
		store.Freeze()
		_, err := store.FlushOne()
		require.NoError(t, err)
	}
	require.NotEmpty(t, store.BlockMetas())
	write(t, store, rounds[2])
	store.Freeze()
	write(t, store, rounds[3])
	return store
}

// deleteRanges deletes a few time ranges from both store and all.
func deleteRanges(t testing.TB, r random, store *storage.Store, all []series) {
	for _, instances := range []string{"i2", "i5|i.7", "i6"} {
		m := labels.MustNewMatcher(labels.MatchRegexp, "instance", instances)
		from := dataStart + r.Int64N(dataSpan)
		to := from + r.Int64N(30*minute)
		require.NoError(t, store.Delete(from, to, []*labels.Matcher{m}))
		for i, s := range all {
			if m.Matches(s.labels.Get(m.Name)) {
				all[i].samples = slices.DeleteFunc(s.samples, func(x storage.Sample) bool { return from <= x.T && x.T <= to })
			}
		}
	}
}

// loadTSDB returns a stock TSDB with the first half of the samples in a block.
func loadTSDB(t testing.TB, all []series, startTimestamps bool) *tsdb.DB {
	o := tsdb.DefaultOptions()
	o.WALSegmentSize = -1
	// The head accepts samples up to half a block old, and the series are written one by one.
	o.MinBlockDuration, o.MaxBlockDuration = 4*dataSpan, 4*dataSpan
	if startTimestamps {
		o.EnableSTStorage, o.EnableHistogramSTEncoding, o.FloatChunkEncoding = true, true, chunkenc.EncXOR2
	}
	db, err := tsdb.Open(t.TempDir(), nil, nil, o, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	db.DisableCompactions()
	// The head may return series in the order of their creation, and the order decides rounding.
	slices.SortFunc(all, func(a, b series) int { return labels.Compare(a.labels, b.labels) })
	for _, s := range all {
		a := db.AppenderV2(t.Context())
		var ref promstorage.SeriesRef
		for _, x := range s.samples {
			if ref, err = a.Append(ref, s.labels, x.ST, x.T, x.V, x.H, x.FH, promstorage.AppendV2Options{}); err != nil {
				t.Fatalf("append to %s: %v", s.labels, err)
			}
		}
		require.NoError(t, a.Commit())
	}
	require.NoError(t, db.CompactHead(tsdb.NewRangeHead(db.Head(), dataStart, dataStart+dataSpan/2-1)))
	return db
}

// withoutEmptySeries hides the series that have no sample in the selected range, because our engine
// does not count them towards the cost of a query.
func withoutEmptySeries(q promstorage.Queryable) promstorage.Queryable {
	return promstorage.QueryableFunc(func(mint, maxt int64) (promstorage.Querier, error) {
		inner, err := q.Querier(mint, maxt)
		return nonEmptyQuerier{inner}, err
	})
}

type nonEmptyQuerier struct{ promstorage.Querier }

func (q nonEmptyQuerier) Select(ctx context.Context, sorted bool, h *promstorage.SelectHints, ms ...*labels.Matcher) promstorage.SeriesSet {
	return nonEmptySet{q.Querier.Select(ctx, sorted, h, ms...), h.Start, h.End}
}

type nonEmptySet struct {
	promstorage.SeriesSet
	mint, maxt int64
}

func (s nonEmptySet) Next() bool {
	for s.SeriesSet.Next() {
		if it := s.At().Iterator(nil); it.Seek(s.mint) != chunkenc.ValNone && it.AtT() <= s.maxt {
			return true
		}
	}
	return false
}
