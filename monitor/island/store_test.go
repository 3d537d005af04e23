// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"log/slog"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// islandOn returns a node in island mode that has the replicated state f.
func islandOn(t *testing.T, f *fsm.FSM) *Island {
	t.Helper()
	i := &Island{
		ctx: t.Context(), logger: slog.New(slog.DiscardHandler), shortage: func() bool { return false },
		opts:    Options{Dir: t.TempDir(), FSM: f, Appendable: appender.New(appender.Options{FSM: f, Clock: testnode.Lone("n1")}), StartTimestamps: true},
		dropped: prometheus.NewCounter(prometheus.CounterOpts{Name: "dropped_total"}),
	}
	s := i.openStore()
	t.Cleanup(func() { _ = s.close() })
	i.store.Store(s)
	i.active.Store(&episode{store: s})
	return i
}

func openTestStore(t *testing.T) *store { return islandOn(t, testnode.NewSolo(t).FSM).store.Load() }

func write(t *testing.T, s *store, name string, times ...int64) {
	t.Helper()
	app := s.db.Appender(t.Context())
	for _, at := range times {
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, at, float64(at), nil, nil, storage.AOptions{})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
}

func TestSlowClientDoesNotKeepAMergedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := readbudget.New(readbudget.Options{Logger: slog.New(slog.DiscardHandler)})
		defer budget.Close()
		i := activeIsland(t, 8<<20)
		s := i.store.Load()
		write(t, s, "a", 1)
		ctx, read := budget.Begin(t.Context(), readbudget.KindExport, "")
		defer read.End()
		q, err := i.Source().Querier(0, math.MaxInt64)
		require.NoError(t, err)
		q.Select(ctx, true, nil, localdb.AllSeries)
		read.BeginWrite()
		context.AfterFunc(ctx, func() { assert.NoError(t, q.Close()) })
		time.Sleep(time.Hour)
		require.NoError(t, read.Err())

		go s.drain()
		time.Sleep(time.Second)
		require.Error(t, read.Err())
	})
}
