// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// The ruler's key-value writes stay local in island mode, and go to the Raft log otherwise.
func TestRulePutFollowsIslandMode(t *testing.T) {
	log, local := testnode.NewSolo(t), openTestStore(t)
	i := &Island{opts: Options{Appendable: appender.New(appender.Options{FSM: log.FSM, Clock: testnode.Lone("n1"), Proposer: log})}}
	put := func(to storage.AppendableV2, id string) {
		var changes kv.Changes
		kv.RuleAlerts.Set(&changes, id, []byte{1})
		values, err := changes.Encoded()
		require.NoError(t, err)
		require.NoError(t, to.AppenderV2(appender.WithParams(t.Context(), appender.Params{Claim: entry.WriteOptions{Values: values}})).Commit())
	}
	put(i.opts.Appendable, "replicated")
	require.Zero(t, local.newest())
	put(ruleAppendable{i, local}, "local")
	require.NotZero(t, local.newest(), "the leader must fetch the state of held rules, although they have no samples")
	require.Equal(t, []string{"replicated"}, kv.RuleAlerts.IDs(log.FSM))
	require.Equal(t, []string{"local"}, kv.RuleAlerts.IDs(kv.Snapshot(local.values)))
}

// A scrape loop keeps its references across flushes and stores, so they must not identify a series.
func TestScrapeReferences(t *testing.T) {
	scrape := func(i *Island, ref storage.SeriesRef, name string, at int64) storage.SeriesRef {
		app := i.AppenderV2(t.Context())
		ref, err := app.Append(ref, labels.FromStrings("__name__", name), 0, at, 1, nil, nil, storage.AOptions{})
		require.NoError(t, errors.Join(err, app.Commit()))
		return ref
	}
	stored := func(i *Island) map[string][]int64 {
		q, err := i.store.Load().db.Querier(0, 10)
		require.NoError(t, err)
		got, err := selectAll(t, q, 0)
		require.NoError(t, err)
		return got
	}
	first, second := activeIsland(t, 1<<30), activeIsland(t, 1<<30)
	ref := scrape(first, scrape(first, 0, "a", 1), "a", 2)
	require.Equal(t, ref, scrape(first, ref, "a", 3))
	require.Equal(t, map[string][]int64{"a": {1, 2, 3}}, stored(first))

	scrape(second, 0, "b", 1)
	scrape(second, ref, "a", 4)
	require.Equal(t, map[string][]int64{"a": {4}, "b": {1}}, stored(second))
}

func TestMergeWaitsForOpenScrapes(t *testing.T) {
	i := activeIsland(t, 1<<30)
	committed, failed := i.AppenderV2(t.Context()), i.AppenderV2(t.Context())
	i.active.Store(nil)
	waits := func() (waited bool) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			i.store.Load().awaitScrapes(ctx)
			waited = ctx.Err() != nil
		})
		return waited
	}
	require.NoError(t, failed.Rollback())
	require.True(t, waits())
	require.NoError(t, appendSeries(committed, "late", 1, 1))
	require.False(t, waits())
}
