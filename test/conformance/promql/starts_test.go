// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package promql_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// TestStartTimestamps checks that start timestamps survive flushes, compaction, a restart and a
// snapshot catch-up. The samples are written once through a follower, which is then queried in each
// state.
func TestStartTimestamps(t *testing.T) {
	nodes := startCluster(t)
	n := startFollower(t, nodes)
	engine := promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery)
	text, err := os.ReadFile(filepath.Join(moduleDir(t), "promql", "promqltest", "testdata", "start_timestamps.test"))
	require.NoError(t, err)
	runTests := func(state string, write bool) {
		t.Run(state, func(t *testing.T) {
			sections := 0
			promqltest.RunTestWithStorage(t, string(text), engine, func(testing.TB) storage.Storage {
				sections++
				return section{n, fmt.Sprint(sections), write}
			})
		})
	}
	await := func(desc string, f func() bool) {
		t.Helper()
		require.Eventually(t, f, time.Minute, 10*time.Millisecond, desc)
	}

	runTests("written", true)
	await("flushes and compactions", func() bool {
		return n.metric(t, "deucalion_storage_frozen_memtables") == 0 && n.metric(t, "deucalion_storage_blocks") < freezes
	})
	require.Positive(t, n.metric(t, "deucalion_storage_merges_total"))
	runTests("compacted", false)

	n.stop(t)
	n.start(t)
	await("a restart", func() bool { return n.cluster.Ready() == nil })
	runTests("restarted", false)

	for _, other := range nodes {
		await("log truncation", func() bool {
			return other.cluster.Log.FirstLogIndex() > 1 || n.propose(entry.EncodeNoop()) != nil
		})
	}
	n.stop(t)
	require.NoError(t, os.RemoveAll(n.cfg.DataDir))
	n.start(t)
	await("a snapshot catch-up", func() bool { return n.cluster.Ready() == nil })
	require.Positive(t, n.metric(t, "deucalion_raft_snapshot_installs_total"))
	runTests("caught up by a snapshot", false)
}

// section is the storage for the part of a test file between two "clear" commands. Its series have
// an extra label that is hidden from queries.
type section struct {
	*node
	name  string
	write bool // false if the samples were written in an earlier pass
}

const sectionLabel = "part"

// freezes is the number of memtables over which the samples of a "load" command are spread, so that
// each series is in several blocks that get compacted.
const freezes = 4

func (p section) AppenderV2(context.Context) storage.AppenderV2 { return &load{section: p} }

func (p section) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := p.node.Querier(mint, maxt)
	return sectionQuerier{q, p}, err
}

type sectionQuerier struct {
	storage.Querier
	part section
}

func (q sectionQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return sectionSeriesSet{q.Querier.Select(ctx, sorted, hints, append(ms, labels.MustNewMatcher(labels.MatchEqual, sectionLabel, q.part.name))...)}
}

type sectionSeriesSet struct{ storage.SeriesSet }

func (s sectionSeriesSet) At() storage.Series {
	x := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: labels.NewBuilder(x.Labels()).Del(sectionLabel).Labels(), SampleIteratorFn: x.Iterator}
}

// load implements storage.AppenderV2 for one "load" command.
type load struct {
	section
	storage.AppenderTransaction // always nil
	samples                     [freezes][]func(storage.AppenderV2) error
}

func (l *load) Append(
	_ storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	ls = labels.NewBuilder(ls).Set(sectionLabel, l.name).Labels()
	i := t / time.Minute.Milliseconds() / 2 % freezes // This writes some samples out of order.
	l.samples[i] = append(l.samples[i], func(to storage.AppenderV2) error {
		_, err := to.Append(0, ls, st, t, v, h, fh, o)
		return err
	})
	return 1, nil
}

func (l *load) Commit() error {
	if !l.write {
		return nil
	}
	for i, samples := range l.samples {
		to := l.node.AppenderV2(context.Background())
		for _, add := range samples {
			if err := add(to); err != nil {
				return err
			}
		}
		if err := to.Commit(); err != nil {
			return err
		}
		// A tombstone cleanup first freezes the memtable.
		if err := l.propose(entry.EncodeClean(fmt.Sprint(l.name, "-", i))); err != nil {
			return err
		}
	}
	return nil
}
