// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"context"
	"encoding/json"
	"math"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// fakeNode simulates a cluster on top of a single FSM.
type fakeNode struct {
	f        *fsm.FSM
	index    uint64
	nodes    map[string]string
	reported map[string]NodeCapacity
}

func (c *fakeNode) Propose(_ context.Context, entry []byte) (fsm.Result, error) {
	c.index++
	r := c.f.Apply(c.index, 1, entry)
	c.f.Publish(c.index, 1)
	return r, nil
}

func (c *fakeNode) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: c}.Put(ctx, term, changes)
}

func (c *fakeNode) ReadIndex(context.Context) (uint64, error) { return c.index, nil }
func (*fakeNode) ID() string                                  { return "n1" }
func (c *fakeNode) Machines() (map[string]string, bool)       { return c.nodes, true }

func (c *fakeNode) Reports() map[string]peers.Report {
	out := map[string]peers.Report{}
	for id, o := range c.reported {
		b, _ := json.Marshal(o)
		out[id] = peers.Report{Told: map[string]json.RawMessage{capacityAttr.Name(): b}}
	}
	return out
}

// The smallest node limits the cluster until it is removed, even while it is down and even on nodes
// that started after it went down.
func TestSmallestNodeCounts(t *testing.T) {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
	require.NoError(t, err)
	defer f.Close()
	c := &fakeNode{
		f: f, nodes: map[string]string{"n1": "", "n2": "", "n3": ""},
		reported: map[string]NodeCapacity{"n2": {Series: 70, LabelBytes: 9}, "n3": {Series: 80, Short: true}},
	}
	lim := &limiter{cluster: c, fsm: f, maxSeries: 90}
	require.NoError(t, lim.persist(t.Context()))
	l := lim.limit()
	require.EqualValues(t, 70, l.Series)
	require.Equal(t, "n2", l.Node)
	require.Equal(t, "n3", l.Short)
	written := c.index
	require.NoError(t, lim.persist(t.Context()))
	require.Equal(t, written, c.index, "unchanged capacities must not be written again")

	c.reported = nil
	lim = &limiter{cluster: c, fsm: f, maxSeries: 90}
	l = lim.limit()
	require.EqualValues(t, 70, l.Series)
	require.EqualValues(t, 9, l.LabelBytes)
	require.Empty(t, l.Short, "memory pressure must not be persisted")
	c.reported = map[string]NodeCapacity{"n2": {Series: 100}}
	require.EqualValues(t, 80, lim.limit().Series, "n2 was given more memory")

	delete(c.nodes, "n3")
	require.NoError(t, lim.persist(t.Context()))
	require.EqualValues(t, 90, lim.limit().Series)
	require.False(t, storedCapacity.Key("n3").Exists(f))
}

func TestLocalCapacity(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	debug.SetMemoryLimit(math.MaxInt64)
	require.Equal(t, NodeCapacity{}, localCapacity(Auto))
	require.Equal(t, NodeCapacity{Series: 7}, localCapacity(7))
	debug.SetMemoryLimit(225 << 20)
	small := localCapacity(Auto)
	require.Equal(t, small.LabelBytes, localCapacity(7).LabelBytes, "the label limit does not depend on the series limit")
	require.Equal(t, NodeCapacity{}, localCapacity(0))
	debug.SetMemoryLimit(1800 << 20)
	require.Greater(t, localCapacity(Auto).Series, 8*small.Series)
}
