// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const day = 24 * time.Hour

// fakeCluster is a cluster with a real FSM and scripted voters, in simulated time.
type fakeCluster struct {
	*testing.T
	f        *fsm.FSM
	index    uint64
	entries  map[entry.Kind]int
	start    time.Time // Always midnight.
	skew     time.Duration
	votes    votes
	policies map[string]expiry.Policy // The policies that the leader can fetch, by hash.
	needed   func() int64
	leader   *controller
	registry *prometheus.Registry
	lost     prometheus.Counter
}

func simulate(t *testing.T, test func(*fakeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
		require.NoError(t, err)
		defer f.Close()
		c := &fakeCluster{T: t, f: f, entries: map[entry.Kind]int{}, start: time.Now(), registry: prometheus.NewRegistry()}
		c.lost = registerMetrics(c.registry, f, func() int64 { return 0 })
		c.uploadedTo(math.MaxInt64)
		c.policies = map[string]expiry.Policy{}
		_, err = c.Propose(c.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		c.elect()
		test(c)
	})
}

func (c *fakeCluster) RetentionVotes(context.Context) []settings.RetentionVote { return c.votes }

func (c *fakeCluster) FirstLogIndex() uint64 { return c.index }

func (c *fakeCluster) Newest() (sure, never time.Time) {
	now := time.Now().Add(peers.MaxAhead)
	return now.Add(min(c.skew, 0)), now.Add(max(c.skew, 0))
}

func (c *fakeCluster) ProposeAsLeader(_ context.Context, b []byte) (fsm.Result, error) {
	c.index++
	c.entries[entry.KindOf(b)]++
	r := c.f.Apply(c.index, 1, b)
	c.f.Publish(c.index, 1)
	return r, c.f.Err()
}

func (c *fakeCluster) PutAsLeader(ctx context.Context, changes kv.Changes) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if data != nil {
		_, err = c.ProposeAsLeader(ctx, data)
	}
	return err
}

func (c *fakeCluster) Propose(ctx context.Context, b []byte) (fsm.Result, error) {
	return c.ProposeAsLeader(ctx, b)
}

func (c *fakeCluster) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return c.Propose(ctx, data)
}
func (c *fakeCluster) ReadIndex(context.Context) (uint64, error) { return c.index, nil }

// elect replaces the leader with one that knows only the replicated state.
func (c *fakeCluster) elect() {
	c.leader = &controller{
		cluster: node{Requests: c, RetentionVotes: c.RetentionVotes, Newest: c.Newest, FirstLogIndex: c.FirstLogIndex},
		fsm:     c.f, needed: func() int64 { return c.needed() }, fetchPolicy: c.fetchPolicy,
		logger: slog.New(slog.DiscardHandler), lost: c.lost, lastEntry: time.Now(),
	}
	c.leader.beginTerm()
}

func (c *fakeCluster) setWindow(window time.Duration) {
	_, err := c.Propose(c.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: window}))
	require.NoError(c, err)
}

func (c *fakeCluster) uploadedTo(t int64) { c.needed = func() int64 { return t } }

// ago returns a timestamp before the start of the test.
func (c *fakeCluster) ago(d time.Duration) int64 { return c.start.Add(-d).UnixMilli() }

// write adds one sample per hour from c.ago(from) to c.ago(to), inclusive.
func (c *fakeCluster) write(from, to time.Duration) {
	b := c.f.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", "m"))
	for d := from; d >= to; d -= time.Hour {
		b.Add(storage.Sample{T: c.ago(d), V: 1})
	}
	_, err := b.Commit(c.Context(), c)
	require.NoError(c, err)
}

// run runs the retention task immediately, and then at its interval for d.
func (c *fakeCluster) run(d time.Duration) {
	for end := time.Now().Add(d); ; time.Sleep(taskInterval) {
		require.NoError(c, c.leader.updateCutoff(c.Context()))
		if !time.Now().Before(end) {
			return
		}
	}
}

func (c *fakeCluster) requireCutoff(ago time.Duration, why string) {
	c.Helper()
	require.Equal(c, formatCutoff(c.ago(ago)), formatCutoff(c.f.Cutoff()), why)
}

func (c *fakeCluster) metric(name string) float64 {
	families, err := c.registry.Gather()
	require.NoError(c, err)
	for _, family := range families {
		if m := family.GetMetric()[0]; family.GetName() == name {
			return m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	require.FailNow(c, "no such metric", name)
	return 0
}

func (c *fakeCluster) lostTime() time.Duration {
	return time.Duration(c.metric("deucalion_ship_lost_seconds_total")) * time.Second
}

// absent is a voter that does not respond.
var absent settings.RetentionVote

// voter returns a vote with the given limits, and an undo window of one day.
func voter(age time.Duration, size int64) settings.RetentionVote {
	return settings.RetentionVote{Responded: true, Known: true, Retention: settings.Retention{Time: age, Size: size, UndoWindow: day}}
}

func withBucket(v settings.RetentionVote) settings.RetentionVote {
	v.Bucket = true
	return v
}

// exceeding makes a voter ask for a cutoff because of its size limit.
func exceeding(v settings.RetentionVote, cutoff int64) settings.RetentionVote {
	v.Report.Told = map[string]json.RawMessage{protocol.SizeCutoffAttr.Name(): fmt.Append(nil, cutoff)}
	return v
}

func three(v settings.RetentionVote) votes { return votes{v, v, v} }
