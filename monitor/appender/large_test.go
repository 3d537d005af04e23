// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// slowLog takes four seconds for each entry, and hangs once it has accepted a number of them.
type slowLog struct {
	*testnode.Solo
	remaining atomic.Int64
}

func (l *slowLog) Propose(ctx context.Context, e []byte) (fsm.Result, error) {
	if l.remaining.Add(-1) < 0 {
		<-ctx.Done()
	}
	select {
	case <-ctx.Done():
		return fsm.Result{}, ctx.Err()
	case <-time.After(4 * time.Second):
		return l.Solo.Propose(ctx, e)
	}
}

// A scrape of many entries may take longer than the timeout. If an entry does time out, up is not
// stored.
func TestLargeScrapeCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &slowLog{Solo: testnode.NewSolo(t)}
		a, up := New(Options{FSM: log.FSM, Proposer: log}), labels.FromStrings("__name__", "up")
		scrape := func(series int, entries int64) (upStored bool, err error) {
			log.remaining.Store(entries)
			app, now := a.AppenderV2(t.Context()), time.Now().UnixMilli()
			for i := range series {
				_, err := app.Append(0, labels.FromStrings("__name__", "m", "i", strconv.Itoa(i)), 0, now, 1, nil, nil, promstorage.AppendV2Options{})
				require.NoError(t, err)
			}
			_, err = app.Append(0, up, 0, now, 1, nil, nil, promstorage.AppendV2Options{MetricFamilyName: "up\xff"})
			require.NoError(t, err)
			err = app.Commit()
			b := log.FSM.NewBatch()
			defer b.Release()
			b.Series(up)
			return b.NewestTime() == now, err
		}
		upStored, err := scrape(4*entry.MaxSeries, 5)
		require.NoError(t, err)
		require.True(t, upStored)

		upStored, err = scrape(7*entry.MaxSeries, 2)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, upStored, "the new series of the scrape are only partly stored")

		upStored, err = scrape(7*entry.MaxSeries, 8)
		require.NoError(t, err)
		require.True(t, upStored)
		require.EqualValues(t, 7*entry.MaxSeries+1, log.FSM.SeriesCount())
	})
}
