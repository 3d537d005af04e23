// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// silentLog applies entries, but never acknowledges them.
type silentLog struct {
	*testnode.Solo
	applied func()
}

func (l silentLog) Propose(ctx context.Context, data []byte) (fsm.Result, error) {
	if _, err := l.Solo.Propose(ctx, data); err != nil {
		return fsm.Result{}, err
	}
	l.applied()
	<-ctx.Done()
	return fsm.Result{}, ctx.Err()
}

// Island mode starts during the commit of one scrape, while another waits behind it. A third scrape
// outlasts island mode.
func TestUncommittedScrapesGoToTheIsland(t *testing.T) {
	i, log := activeIsland(t, 1<<30), testnode.NewSolo(t)
	e := i.active.Swap(nil)
	enter := func() {
		i.active.Store(e)
		i.untilIsland.Swap(newProgress()).cancel()
	}
	i.ctx, i.opts.FSM = t.Context(), log.FSM
	i.untilIsland.Store(newProgress())
	i.opts.Appendable = appender.New(appender.Options{FSM: log.FSM, Proposer: silentLog{log, enter}})
	healthy := appender.New(appender.Options{FSM: log.FSM, Proposer: log})
	ctx := appender.WithClaim(t.Context(), entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, By: 1, Every: 1}})
	scrape := func(to storage.AppendableV2, at int64, names ...string) storage.AppenderV2 {
		app := to.AppenderV2(ctx)
		for _, name := range names {
			var h *histogram.Histogram
			if name == "histogram" {
				h = &histogram.Histogram{Count: 1, ZeroCount: 1}
			}
			_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, 1, h, nil, storage.AOptions{})
			require.NoError(t, err)
		}
		return app
	}
	stored := func(in storage.Queryable) map[string][]int64 {
		q, err := in.Querier(0, 10)
		require.NoError(t, err)
		got, err := selectAll(t, q, 0)
		require.NoError(t, err)
		return got
	}
	require.NoError(t, scrape(healthy, 1, "old").Commit())
	running, waiting := scrape(i, 2, "old", "new", "histogram"), scrape(i, 3, "old", "new", "histogram")
	i.opts.Appendable = healthy
	slow := scrape(i, 5, "slow")
	require.NoError(t, running.Commit())
	local := scrape(i, 4, "old", "new", "histogram")
	require.NoError(t, waiting.Commit())
	require.NoError(t, local.Commit())

	require.Equal(t, map[string][]int64{"old": {1, 2}, "new": {2}, "histogram": {2}}, stored(log.FSM))
	require.Equal(t, map[string][]int64{"old": {2, 3, 4}, "new": {2, 3, 4}, "histogram": {2, 3, 4}}, stored(e.db))
	require.Equal(t, []int64{1, 2, 3, 4}, stored(i.Source())["old"])

	i.active.Store(nil)
	require.NoError(t, slow.Commit())
	require.Equal(t, []int64{5}, stored(log.FSM)["slow"])
}
