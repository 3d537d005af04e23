// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
)

// fakeNode simulates a cluster on top of a single FSM.
type fakeNode struct {
	f         *fsm.FSM
	index     uint64
	first     uint64 // The first index of the log.
	nodes     map[string]string
	reported  map[string]protocol.NodeCapacity
	offenders []fsm.Offender // Reported by all other nodes.
	staleness time.Duration
}

func newFakeNode(t *testing.T, memoryLimit int64) *fakeNode {
	f, err := fsm.Open(fsm.Options{
		Dir: t.TempDir(), Storage: storage.Options{Manual: true}, Memory: memory.NewWithHeap(fakeheap.Empty(memoryLimit)),
	}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	c := &fakeNode{f: f, nodes: map[string]string{"n1": "", "n2": "", "n3": ""}}
	c.apply(entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: 24 * time.Hour}))
	return c
}

func (c *fakeNode) components() node {
	return node{Roster: c, Requests: c, FirstLogIndex: c.FirstLogIndex, Newest: c.Newest}
}

func (c *fakeNode) apply(entry []byte) fsm.Result {
	c.index++
	r := c.f.Apply(c.index, 1, entry)
	c.f.Publish(c.index, 1)
	return r
}

func (c *fakeNode) Propose(_ context.Context, entry []byte) (fsm.Result, error) {
	return c.apply(entry), nil
}

func (c *fakeNode) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return c.Propose(ctx, data)
}

func (c *fakeNode) ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error) {
	return c.Propose(ctx, entry)
}

func (c *fakeNode) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: c}.Put(ctx, term, changes)
}

func (c *fakeNode) ReadIndex(context.Context) (uint64, error) { return c.index, nil }
func (c *fakeNode) Staleness() time.Duration                  { return c.staleness }
func (c *fakeNode) FirstLogIndex() uint64                     { return c.first }
func (*fakeNode) ID() string                                  { return "n1" }
func (c *fakeNode) Machines() (map[string]string, bool)       { return maps.Clone(c.nodes), true }
func (*fakeNode) Newest() (sure, never time.Time)             { return time.Now(), time.Now() }

func (c *fakeNode) Reports() map[string]peers.Report {
	out := map[string]peers.Report{}
	for id, o := range c.reported {
		capacity, _ := json.Marshal(o)
		offenders, _ := json.Marshal(c.offenders)
		out[id] = peers.Report{Told: map[string]json.RawMessage{protocol.CapacityAttr.Name(): capacity, protocol.SeriesOffendersAttr.Name(): offenders}}
	}
	return out
}

// write writes a current sample to n series of a job, and returns the number of accepted ones.
func (c *fakeNode) write(t *testing.T, job string, n int) int {
	return c.writeAt(t, job, n, time.Now())
}

func (c *fakeNode) writeAt(t *testing.T, job string, n int, at time.Time) int {
	b := c.f.NewBatch()
	defer b.Release()
	for i := range n {
		b.Series(labels.FromStrings("__name__", "requests_total", "job", job, "path", fmt.Sprint(i)))
		b.Add(storage.Sample{T: at.UnixMilli(), V: 1})
	}
	out, err := b.Commit(t.Context(), c)
	require.NoError(t, err)
	return out.Floats
}

// The smallest node limits the cluster, unless it has been down for a while or was removed.
func TestSmallestNodeCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeNode(t, memory.Unlimited)
		lim := newLimiter(c.components(), c.f, 90)
		limitWith := func(reported map[string]protocol.NodeCapacity) fsm.SeriesLimit {
			time.Sleep(updateInterval)
			c.reported = reported
			lim.update()
			return c.f.SeriesLimit()
		}
		all := map[string]protocol.NodeCapacity{"n2": {Series: 70}, "n3": {Series: 80, Short: true}}
		want := fsm.SeriesLimit{Series: 70, Node: "n2", Short: "n3"}
		require.Equal(t, want, limitWith(all))
		want.Short = ""
		require.Equal(t, want, limitWith(nil), "a restart must not lift the limit")
		time.Sleep(downGrace)
		require.Equal(t, fsm.SeriesLimit{Series: 90, Node: "n1"}, limitWith(nil))
		require.EqualValues(t, 70, limitWith(all).Series, "n2 is back")
		delete(c.nodes, "n2")
		require.EqualValues(t, 80, limitWith(nil).Series)

		l := limitWith(map[string]protocol.NodeCapacity{"n3": {Series: 10, LabelBytes: 10, Bytes: 6000}})
		require.Equal(t, fsm.SeriesLimit{Series: 90, Node: "n1", Bytes: 6000, BytesNode: "n3", BytesSeries: 10}, l,
			"estimates must not be enforced")
	})
}

func TestOutgrownNodeDoesNotBlockOtherJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large, small := newFakeNode(t, memory.Unlimited), newFakeNode(t, memory.Unlimited)
		ofLarge, ofSmall := newLimiter(large.components(), large.f, 1000), newLimiter(small.components(), small.f, 100)
		roomy := protocol.NodeCapacity{Series: 1000}
		small.reported = map[string]protocol.NodeCapacity{"n2": roomy, "n3": roomy}
		exchange := func() {
			ofSmall.update()
			large.reported = map[string]protocol.NodeCapacity{"n2": roomy, "n3": *ofSmall.own.Load()}
			ofLarge.update()
		}
		require.Equal(t, 500, large.write(t, "grown", 500))

		small.staleness = time.Hour
		exchange()
		require.Equal(t, 10, large.write(t, "during the catch-up", 10))

		small.f.LimitSeries(fsm.SeriesLimit{}) // The log is applied regardless of the limit.
		small.write(t, "grown", 500)
		small.staleness = 0
		exchange()
		exchange()
		require.Equal(t, 10, large.write(t, "afterwards", 10))
		require.Equal(t, 10, small.write(t, "afterwards", 10))
		require.Equal(t, health.Degraded, ofSmall.checkHealth().State)
		require.Equal(t, health.Healthy, ofLarge.checkHealth().State)

		// Without n2, the quorum depends on the small node.
		delete(large.reported, "n2")
		time.Sleep(2 * downGrace)
		ofLarge.update()
		require.Zero(t, large.write(t, "without n2", 10))
	})
}

func TestOnlyAReturningNodeIsOutgrown(t *testing.T) {
	capacity, r := protocol.NodeCapacity{Series: 100}, protocol.NodeCapacity{Returning: true}
	for i, step := range []struct {
		series           int64
		behind, outgrown bool
	}{
		{105, false, false}, // It returns within the reserve.
		{120, false, false}, // The series fill it while it runs.
		{90, true, false},
		{200, false, true},
		{105, false, true},
		{99, false, false},
		{120, false, false},
	} {
		r = nextCapacity(r, capacity, tableSize{series: step.series}, step.behind)
		require.Equal(t, step.outgrown, r.Outgrown, "step %d", i)
	}
}

func TestLocalCapacity(t *testing.T) {
	capacity := func(memoryLimit, maxSeries int64) protocol.NodeCapacity {
		local := localCapacity{fsm: newFakeNode(t, memoryLimit).f, maxSeries: maxSeries}
		local.update(false)
		return local.get()
	}
	require.Equal(t, protocol.NodeCapacity{}, capacity(memory.Unlimited, Auto))
	require.Equal(t, protocol.NodeCapacity{Series: 7}, capacity(memory.Unlimited, 7))
	require.Equal(t, protocol.NodeCapacity{}, capacity(270<<20, 0))
	small, capped := capacity(270<<20, Auto), capacity(270<<20, 7)
	require.Greater(t, small.Series, int64(150_000), "Prometheus holds that many in 300 MB")
	require.Greater(t, small.Bytes, fsm.NominalBytes(80_000, 80_000*610), "or that many of cAdvisor")
	require.Equal(t, protocol.NodeCapacity{Series: 7, MaxSeries: 7, Bytes: small.Bytes, LabelBytes: small.LabelBytes}, capped)
	require.Greater(t, capacity(8*270<<20, Auto).Series, 8*small.Series)
}

// A single node never takes over targets, so it needs no room for further scrape caches.
func TestSingleNodeHoldsMoreScrapedSeries(t *testing.T) {
	local := localCapacity{fsm: newFakeNode(t, 180<<20).f, maxSeries: Auto}
	empty := local.allowance(false)
	require.Equal(t, empty, local.allowance(true))
	local.fsm.Memory().Track(memory.ScrapeCache, func() int64 { return empty / 2 })
	require.Greater(t, local.allowance(true), local.allowance(false)+empty/10)
	require.Less(t, local.allowance(true), empty)
}

// When another consumer grows while an offender holds the limit, other jobs keep their reserve.
func TestReserveSurvivesOtherConsumers(t *testing.T) {
	c := newFakeNode(t, memory.LimitFor(8<<20))
	var exemplars atomic.Int64
	c.f.Memory().Track(memory.Exemplars, exemplars.Load)
	lim := newLimiter(c.components(), c.f, Auto)
	for range 3 {
		lim.update()
		require.Less(t, c.write(t, "noisy", 15_000), 15_000)
	}
	exemplars.Store(c.f.Memory().Allowance(memory.Series) / 8)
	lim.update()
	require.Equal(t, 200, c.write(t, "shop", 200))

	exemplars.Store(3 * exemplars.Load())
	lim.update()
	require.True(t, lim.local.get().Short)
	require.Zero(t, c.write(t, "new", 1))
}

func TestIdleSeriesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeNode(t, memory.Unlimited)
		fg := newForgetter(c.components(), c.f)
		after := func(d time.Duration) int64 {
			time.Sleep(d)
			c.write(t, "active", 1)
			require.NoError(t, fg.run(t.Context()))
			return c.f.SeriesCount()
		}
		c.write(t, "ended", 10)
		require.EqualValues(t, 11, after(maxIdle))
		require.EqualValues(t, 1, after(forgetStep))

		c.apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"remote": c.index}}))
		c.write(t, "unsent", 10)
		require.EqualValues(t, 11, after(2*maxIdle), "remote write still needs the series")
		c.apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"remote": c.index}}))
		require.EqualValues(t, 1, after(time.Second))
	})
}

// The room of an offender is free within a minute after it has stopped, but not while any node is
// still rejecting it.
func TestStoppedOffenderIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeNode(t, memory.Unlimited)
		c.f.LimitSeries(fsm.SeriesLimit{Series: 1000})
		fg := newForgetter(c.components(), c.f)
		after := func(d time.Duration) int64 {
			for range d / forgetInterval {
				require.NoError(t, fg.run(t.Context()))
				time.Sleep(forgetInterval)
			}
			return c.f.SeriesCount()
		}
		c.write(t, "infrequent", 100)
		require.Equal(t, 900, c.write(t, "noisy", 2000))
		c.reported, c.offenders = map[string]protocol.NodeCapacity{"n2": {}}, c.f.Offenders()
		require.EqualValues(t, 1000, after(time.Minute))
		c.offenders = nil
		require.EqualValues(t, 100, after(time.Second))

		require.Equal(t, 900, c.write(t, "noisy", 2000))
		require.EqualValues(t, 1000, after(reclaimBackoff/2), "an offender must not get a new limit with every burst")
		require.EqualValues(t, 100, after(reclaimBackoff/2+time.Second))

		require.Equal(t, 900, c.write(t, "other", 2000))
		require.EqualValues(t, 100, after(40*time.Second))
	})
}

// The series of a backlog stay for as long as it can be sent, unless they keep others out.
func TestSeriesOfBacklog(t *testing.T) {
	markSent := func(c *fakeNode, index uint64) {
		c.apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"remote": index}}))
	}
	for name, tc := range map[string]struct {
		event func(t *testing.T, c *fakeNode)
		want  int64
	}{
		"the cutoff advances": {func(_ *testing.T, c *fakeNode) {
			c.apply(entry.EncodeCutoff(time.Now().Add(-time.Hour).UnixMilli()))
		}, 101},
		"the log drops the backlog": {func(_ *testing.T, c *fakeNode) { c.first = c.index + 1 }, 1},
		"the limit is near":         {func(t *testing.T, c *fakeNode) { c.write(t, "new", 800) }, 801},
		"an offender has stopped": {func(t *testing.T, c *fakeNode) {
			c.write(t, "noisy", 2000)
		}, 1},
		"newer entries have old samples": {func(t *testing.T, c *fakeNode) {
			sent := c.index
			c.writeAt(t, "late", 10, time.Now().Add(-90*time.Minute))
			markSent(c, sent)
		}, 11},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeNode(t, memory.Unlimited)
				c.f.LimitSeries(fsm.SeriesLimit{Series: 1000})
				fg := newForgetter(c.components(), c.f)
				markSent(c, c.index)
				c.write(t, "ended", 100)
				time.Sleep(2 * time.Hour)
				c.write(t, "active", 1)
				require.NoError(t, fg.run(t.Context()))
				tc.event(t, c)
				for range time.Minute / forgetInterval {
					require.NoError(t, fg.run(t.Context()))
					time.Sleep(forgetInterval)
				}
				require.Equal(t, tc.want, c.f.SeriesCount())
			})
		})
	}
}
