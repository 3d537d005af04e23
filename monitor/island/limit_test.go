// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// activeIsland returns a node in island mode whose consumers may use the given bytes.
func activeIsland(t *testing.T, usable int64) *Island {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: own.Options{Manual: true}, Memory: testnode.MemoryPolicy(usable)}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	i := islandOn(t, f)
	f.Memory().Track(memory.Series, i.memoryBytes)
	return i
}

// appendSeries appends one sample to each of n series, and commits unless that fails.
func appendSeries(app storage.AppenderV2, job string, n int, at int64) error {
	for id := range n {
		ls := labels.FromStrings("__name__", "requests_"+strconv.Itoa(id%100), "job", job, "instance", "10.0.0.1:8080",
			"code", "200", "method", "GET", "handler", "/api/v1/orders/"+strconv.Itoa(id/100))
		if _, err := app.Append(0, ls, 0, at, float64(at*int64(id)), nil, nil, storage.AOptions{}); err != nil {
			_ = app.Rollback()
			return err
		}
	}
	return app.Commit()
}

// Large targets fail first, and leave nothing behind. Rules still work when no target fits.
func TestLocalStoreStaysWithinMemory(t *testing.T) {
	i := activeIsland(t, 8<<20)
	scrape := func(job string, n int, at int64) error { return appendSeries(i.AppenderV2(t.Context()), job, n, at) }
	require.NoError(t, scrape("old", 3000, 1))
	used := i.memoryBytes()
	require.ErrorIs(t, scrape("noisy", 20_000, 1), fsm.ErrTooManySeries)
	require.Equal(t, used, i.memoryBytes())

	for job := 0; scrape(strconv.Itoa(job), 100, 1) == nil; job++ {
		require.Less(t, i.memoryBytes(), int64(8<<20))
	}
	require.Greater(t, i.memoryBytes(), i.opts.FSM.Memory().Allowance(memory.Series))
	require.NoError(t, scrape("old", 3000, 2))
	forRules := ruleAppendable{i, i.store.Load()}
	require.NoError(t, appendSeries(forRules.AppenderV2(t.Context()), "rule", 100, 2))
	require.ErrorIs(t, appendSeries(forRules.AppenderV2(t.Context()), "large rule", 5000, 2), fsm.ErrTooManySeries)
}

func TestLocalStoreSize(t *testing.T) {
	i := activeIsland(t, 1<<30)
	before := testnode.LiveHeap()
	for at := range int64(20) {
		require.NoError(t, appendSeries(i.AppenderV2(t.Context()), "a", 5000, at*15_000))
	}
	grown := testnode.LiveHeap() - before
	require.InEpsilon(t, grown, i.memoryBytes()+i.sampleBytes(), 0.25)
	runtime.KeepAlive(i)
}

// The samples of all series are cut to two hours only if that makes space for the refused ones.
func TestRefusedSeriesTrimTheMemoryTier(t *testing.T) {
	for name, c := range map[string]struct {
		ended, room, added int
		trims              bool
	}{
		"live series":      {ended: 0, added: 100},
		"few ended series": {ended: 10, added: 100},
		"oversized target": {ended: 100, room: 600, added: 5000},
		"churn":            {ended: 700, room: 100, added: 400, trims: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := testnode.NewSolo(t).FSM
				f.Storage().DiskBudget().Configure(diskbudget.Config{MinFree: 1, DiskSpace: func(string) (int64, int64, error) { return 0, 1 << 40, nil }})
				d := islandOn(t, f)
				f.LimitSeries(fsm.SeriesLimit{Series: int64(900 + c.room)})
				scrape := func(job string, n int, hour int64) error {
					return appendSeries(d.AppenderV2(t.Context()), job, n, hour*time.Hour.Milliseconds())
				}
				require.NoError(t, scrape("ended", c.ended, 0))
				for hour := range int64(6) {
					require.NoError(t, scrape("live", 900-c.ended, hour))
				}
				require.ErrorIs(t, scrape("new", c.added, 5), fsm.ErrTooManySeries)
				s := d.store.Load()
				time.Sleep(time.Minute)
				require.NoError(t, s.db.Maintain(t.Context()))
				oldest, _ := s.db.Bounds()
				require.Equal(t, c.trims, oldest > 0)
				require.Equal(t, c.trims, scrape("new", c.added, 6) == nil)
			})
		})
	}
}
