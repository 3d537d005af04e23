// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// A series begins and ends during a disk shortage, so the replicated state never hears of it.
func TestMovedTargetEndsCopiedSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := testnode.NewSolo(t).FSM
		before, after := islandOn(t, f), islandOn(t, f)
		before.active.Load().lowDisks.Store(true)
		markScraped(before)
		fetcher := CopyFetcher{
			Peers: func() []string { return []string{"before"} }, Store: after.storeCopy, Failed: func(err error) { t.Error(err) },
			Ask: func(ctx context.Context, _, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
				w := httptest.NewRecorder()
				before.outbox.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, body))
				return w.Result(), nil
			},
		}
		scrapeTarget(t, before, 1000, "stays", "ends")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		fetcher.Run(ctx)
		scrapeTargetAs(t.Context(), t, 2, after, 16_000, "stays", "begins")

		// The target moves back, to a node that has missed that scrape. Only a complete copy ends series.
		scrapeTargetAs(appender.WithParams(t.Context(), appender.Params{Partial: func() bool { return true }}), t, 1, before, 31_000)
		scrapeTarget(t, before, 46_000)
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		fetcher.Run(ctx)

		engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 100, Timeout: time.Minute})
		for at, want := range map[int64]int{15_999: 2, 16_000: 2, 31_000: 2, 46_000: 0} {
			visible, err := rules.EngineQueryFunc(engine, after.Source())(t.Context(), `{__name__=~"stays|ends|begins"}`, time.UnixMilli(at))
			require.NoError(t, err)
			require.Len(t, visible, want, at)
		}
	})
}

// A slow scrape ends between Interrupt and Stop, while its samples can only go to memory.
func TestShutdownKeepsLateScrapes(t *testing.T) {
	const minFree = 1 << 30
	f := testnode.NewSolo(t).FSM
	f.Storage().DiskBudget().Configure(diskbudget.Config{
		MinFree: minFree, DiskSpace: func(string) (int64, int64, error) { return minFree - 1, 1 << 40, nil },
	})
	i := islandOn(t, f)
	i.stop, i.merging = func() {}, make(chan struct{}, 1)
	require.NoError(t, appendSeries(i.AppenderV2(t.Context()), "fast", 1, 2))
	slow := i.AppenderV2(t.Context())
	i.Interrupt()
	require.NoError(t, appendSeries(slow, "slow", 1, 1))
	require.NoError(t, i.Stop())

	i.ensureStore()
	q, err := i.store.Load().db.Querier(0, 10)
	require.NoError(t, err)
	got, err := selectAll(t, q, 0)
	require.NoError(t, err)
	require.ElementsMatch(t, []int64{1, 2}, got["requests_0"])
	require.NoError(t, i.Stop())
}
