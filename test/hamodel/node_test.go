// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// base is the timestamp of the start of a run.
const base = int64(230_000) * 7_200_000

var engine = promql.NewEngine(promql.EngineOpts{
	MaxSamples: 1e7, Timeout: 10 * time.Minute, LookbackDelta: time.Duration(lookback) * time.Millisecond,
	Parser: parser.NewParser(parser.Options{}),
})

// node is a state machine and a log without Raft.
type node struct {
	*fsm.FSM
	t        *testing.T
	follower *node // If set, it applies every entry too.

	reader *fsm.LogReader
	names  map[chunks.HeadSeriesRef]string
	logged map[string][]storage.Sample // The samples that reader has returned, by series.
}

func openNode(t *testing.T) *node {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
	require.NoError(t, err)
	n := &node{FSM: f, t: t}
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return n
}

// openCluster returns a leader that has a follower and reads its own log.
func openCluster(t *testing.T, level uint32, window time.Duration) *node {
	n := openNode(t)
	n.follower, n.reader = openNode(t), n.NewLogReader()
	n.names, n.logged = map[chunks.HeadSeriesRef]string{}, map[string][]storage.Sample{}
	n.apply(entry.EncodeSettings(entry.Settings{MinVersion: level, OutOfOrderWindow: window, ReplicaLabels: "replica"}))
	return n
}

func (n *node) Propose(_ context.Context, e []byte) (fsm.Result, error) { return n.apply(e), nil }

func (n *node) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return n.Propose(ctx, data)
}

func (n *node) ReadIndex(context.Context) (uint64, error) {
	index, _ := n.Applied()
	return index, nil
}

func (n *node) apply(e []byte) fsm.Result {
	index, _ := n.Applied()
	index++
	result := n.Apply(index, 1, e)
	n.Publish(index, 1)
	require.Empty(n.t, result.Err)
	if n.follower != nil {
		n.follower.apply(e)
		n.readLog(index, e)
	}
	return result
}

func (n *node) readLog(index uint64, e []byte) {
	added, err := n.reader.Read(index, e)
	require.NoError(n.t, err)
	require.Zero(n.t, added.Lost)
	for _, s := range added.Series {
		n.names[s.Ref] = s.Labels.String()
	}
	for ref, x := range added.All() {
		x.T -= base
		n.logged[n.names[ref]] = append(n.logged[n.names[ref]], x)
	}
}

func (n *node) write(req request) fsm.Outcome {
	b := n.NewBatch()
	defer b.Release()
	if req.name != "" {
		b.SetReplica(req.name)
	}
	for _, p := range req.points {
		if p.T += base; p.H != nil {
			p.H = p.H.Copy()
		}
		b.Series(p.labels)
		b.Add(p.Sample)
	}
	out, err := b.Commit(n.t.Context(), n)
	require.NoError(n.t, err)
	return out
}

// restart replaces the state machine by one that is restored from its snapshot.
func (n *node) restart() {
	s, err := n.Snapshot()
	require.NoError(n.t, err)
	dir := n.t.TempDir()
	require.NoError(n.t, s.Persist(n.t.Context(), dir))
	s.Release()
	restored, err := fsm.Open(fsm.Options{Dir: n.t.TempDir(), Storage: storage.Options{Manual: true}}, dir)
	require.NoError(n.t, err)
	require.NoError(n.t, n.Close())
	n.FSM = restored
}

// requireSameDigest compares the state of the leader and the follower.
func (n *node) requireSameDigest() {
	n.apply(entry.EncodeDigest(entry.Digest{
		ID: "end", Hurry: true, Ranges: []entry.TimeRange{{Mint: math.MinInt64, Maxt: math.MaxInt64}},
	}))
	digest := func(n *node) fsm.DigestResult {
		d, err := n.WaitDigest(n.t.Context(), "end")
		require.NoError(n.t, err)
		require.Empty(n.t, d.Err)
		d.Seconds = 0
		return d
	}
	require.Equal(n.t, digest(n), digest(n.follower), "the follower was restored from snapshots")
}

// stored returns all stored samples by series.
func (n *node) stored() map[string][]storage.Sample {
	q, err := n.ExactQueryable().Querier(math.MinInt64, math.MaxInt64)
	require.NoError(n.t, err)
	defer q.Close()
	out := map[string][]storage.Sample{}
	set := q.Select(n.t.Context(), false, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		name, it := set.At().Labels().String(), set.At().Iterator(nil)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			x := storage.SampleAt(it, vt)
			x.T -= base
			out[name] = append(out[name], x)
		}
		require.NoError(n.t, it.Err())
	}
	require.NoError(n.t, set.Err())
	return out
}

// result holds the points of a query by series.
type result map[string]resultSeries

type resultSeries struct {
	instance string
	points   []promql.FPoint
}

// query evaluates expr at the steps from from to to. If they are equal, it is an instant query.
func (n *node) query(expr string, from, to, step int64) result {
	var q promql.Query
	var err error
	if ctx, start := n.t.Context(), time.UnixMilli(base+from); from == to {
		q, err = engine.NewInstantQuery(ctx, n, nil, expr, start)
	} else {
		q, err = engine.NewRangeQuery(ctx, n, nil, expr, start, time.UnixMilli(base+to), time.Duration(step)*time.Millisecond)
	}
	require.NoError(n.t, err, expr)
	defer q.Close()
	res := q.Exec(n.t.Context())
	require.NoError(n.t, res.Err, expr)
	out := result{}
	add := func(ls labels.Labels, points ...promql.FPoint) {
		s := resultSeries{instance: ls.Get("instance")}
		for _, p := range points {
			s.points = append(s.points, promql.FPoint{T: p.T - base, F: p.F})
		}
		out[ls.String()] = s
	}
	switch v := res.Value.(type) {
	case promql.Vector:
		for _, s := range v {
			add(s.Metric, promql.FPoint{T: s.T, F: s.F})
		}
	case promql.Matrix:
		for _, s := range v {
			add(s.Metric, s.Floats...)
		}
	}
	return out
}
