// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// slowLog takes four seconds for each entry, and hangs once it has accepted a number of them.
type slowLog struct {
	*testnode.Solo
	remaining atomic.Int64
}

func (l *slowLog) ProposeWith(ctx context.Context, e []byte, mode entry.Mode) (fsm.Result, error) {
	if l.remaining.Add(-1) < 0 {
		<-ctx.Done()
	}
	select {
	case <-ctx.Done():
		return fsm.Result{}, ctx.Err()
	case <-time.After(4 * time.Second):
		return l.Solo.ProposeWith(ctx, e, mode)
	}
}

// A scrape of many new series may take longer than the timeout. If an entry does time out, no sample
// of the scrape is stored.
func TestLargeScrapeCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &slowLog{Solo: testnode.NewSolo(t)}
		_, err := log.Solo.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		a, padding := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log}), strings.Repeat("x", 2000)
		scrape := func(series int, entries int64) (stored int, err error) {
			log.remaining.Store(entries)
			app, now := a.AppenderV2(t.Context()), time.Now().UnixMilli()
			for i := range series {
				ls := labels.FromStrings("__name__", "m", "i", strconv.Itoa(i), "padding", padding)
				_, err := app.Append(0, ls, 0, now, 1, nil, nil, promstorage.AppendV2Options{})
				require.NoError(t, err)
			}
			commitErr := app.Commit()
			q, err := log.FSM.ExactQueryable().Querier(now, now)
			require.NoError(t, err)
			defer q.Close()
			for set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")); set.Next(); {
				stored++
			}
			return stored, commitErr
		}
		start := time.Now()
		stored, err := scrape(1000, 100)
		require.NoError(t, err)
		require.Equal(t, 1000, stored)
		require.Greater(t, time.Since(start), a.opts.Timeout)

		stored, err = scrape(2000, 2)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, stored)

		stored, err = scrape(2000, 100)
		require.NoError(t, err)
		require.Equal(t, 2000, stored)
		require.EqualValues(t, 2000, log.FSM.SeriesCount())
	})
}
