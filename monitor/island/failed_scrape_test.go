// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// scrapeLikeLoop appends n series and the report. Like a scrape loop, it replaces a scrape whose append
// fails with up at 0, and returns that error as the target's. beforeCommit runs after all appends.
func scrapeLikeLoop(ctx context.Context, t *testing.T, i *Island, at int64, n int, beforeCommit func()) (err error) {
	ctx = appender.WithParams(ctx, appender.Params{Claim: entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, Job: "job", By: 1, Every: 15_000}}})
	app, up := i.AppenderV2(ctx), 1.0
	for id := 0; id < n && err == nil; id++ {
		_, err = app.Append(0, labels.FromStrings("__name__", "x", "id", strconv.Itoa(id)), 0, at, 1, nil, nil, storage.AOptions{})
	}
	if err != nil {
		require.NoError(t, app.Rollback())
		app, up = i.AppenderV2(ctx), 0
	}
	for name, v := range map[string]float64{"up": up, "scrape_duration_seconds": 2} {
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, v, nil, nil, storage.AOptions{MetricFamilyName: name + "\xff"})
		require.NoError(t, err)
	}
	beforeCommit()
	require.NoError(t, app.Commit())
	return err
}

func TestScrapeThatDoesNotFitIsDown(t *testing.T) {
	const tooMany = 50_000
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1000, Timeout: time.Minute})
	for _, startsBeforeIsland := range []bool{false, true} {
		i := activeIsland(t, 8<<20)
		i.untilIsland.Store(newProgress())
		valueAt := func(at int64, query string) float64 {
			result, err := rules.EngineQueryFunc(engine, i.Source())(t.Context(), query, time.UnixMilli(at))
			require.NoError(t, err)
			require.Len(t, result, 1, query)
			return result[0].F
		}
		if startsBeforeIsland {
			e := i.active.Swap(nil)
			enter := func() { i.active.Store(e) }
			require.NoError(t, scrapeLikeLoop(t.Context(), t, i, 1000, tooMany, enter))
		} else {
			require.ErrorIs(t, scrapeLikeLoop(t.Context(), t, i, 1000, tooMany, func() {}), fsm.ErrTooManySeries)
		}
		require.Zero(t, valueAt(1000, "up"))
		require.EqualValues(t, 2, valueAt(1000, "scrape_duration_seconds"))
		require.EqualValues(t, 1, valueAt(1000, "absent(x)"))

		require.ErrorIs(t, scrapeLikeLoop(t.Context(), t, i, 16_000, tooMany, func() {}), errStoreFull)
		require.NoError(t, scrapeLikeLoop(t.Context(), t, i, 31_000, 10, func() {}))
		require.EqualValues(t, 1, valueAt(31_000, "up"))
		require.EqualValues(t, 10, valueAt(31_000, "count(x)"))
	}
}
