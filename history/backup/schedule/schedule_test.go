// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package schedule_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
)

const day = 24 * time.Hour

// backupStore is a replicated store whose calls take time, so that concurrent callers interleave.
type backupStore struct {
	mu     sync.Mutex
	values kv.Snapshot
}

func (s *backupStore) Value(key string) []byte { return s.Values(key)[key] }

func (s *backupStore) Values(prefix string) map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values.Values(prefix)
}

func (s *backupStore) Put(_ context.Context, _ uint64, changes kv.Changes) error {
	time.Sleep(10 * time.Millisecond)
	encoded, err := changes.Encoded()
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, value := range encoded {
		s.values[key] = value
		if value == nil {
			delete(s.values, key)
		}
	}
	return err
}

func (*backupStore) ReadIndex(context.Context) (uint64, error) {
	time.Sleep(time.Millisecond)
	return 0, nil
}

func (*backupStore) Wait(context.Context, uint64) error { return nil }
func (*backupStore) Changed(string) <-chan struct{}     { return nil }

type backupNode struct {
	*schedule.Schedule
	t        *testing.T
	registry *prometheus.Registry
}

func start(t *testing.T, s *backupStore, interval time.Duration) backupNode {
	n := backupNode{t: t, registry: prometheus.NewRegistry()}
	n.Schedule = schedule.New(schedule.Options{
		NodeID: "a", Interval: interval, Cluster: s, State: s, Now: time.Now, Logger: slog.New(slog.DiscardHandler), Registerer: n.registry,
	})
	go n.Run(t.Context())
	time.Sleep(time.Second)
	return n
}

func (n backupNode) granted(id string) bool {
	turn, err := n.Begin(n.t.Context(), id)
	require.NoError(n.t, err)
	return turn.Granted
}

func (n backupNode) timestamp(name string) int64 {
	families, err := n.registry.Gather()
	require.NoError(n.t, err)
	for _, f := range families {
		if f.GetName() == "deucalion_backup_"+name+"_timestamp_seconds" {
			return int64(f.Metric[0].Gauge.GetValue())
		}
	}
	return -1
}

func TestOneBackupPerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &backupStore{values: kv.Snapshot{}}
		var backups atomic.Int64
		var timers sync.WaitGroup
		nodes := []backupNode{start(t, s, day), start(t, s, day), start(t, s, day)}
		end := time.Now().Truncate(day).Add(10 * day)
		for i, n := range nodes {
			timers.Go(func() { // All timers fire at the same instant.
				for run := 0; time.Now().Before(end); run++ {
					id := fmt.Sprint(i, "-", run)
					if n.granted(id) {
						require.Less(t, time.Since(time.Now().Truncate(day)), time.Minute, "the first attempt must find a winner")
						backups.Add(1)
						time.Sleep(time.Minute)
						require.NoError(t, n.End(t.Context(), schedule.Result{Turn: id, Name: id, Duration: time.Minute}))
					}
					time.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour)))
				}
			})
		}
		timers.Wait()
		require.EqualValues(t, 10, backups.Load())
		require.Empty(t, kv.BackupTurns.IDs(s))
	})
}

func TestAnotherMachineTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &backupStore{values: kv.Snapshot{}}
		n := start(t, s, day)
		require.True(t, n.granted("fails"))
		require.NoError(t, n.End(t.Context(), schedule.Result{Turn: "fails"}))
		for range 60 {
			require.True(t, n.granted("dies"))
			time.Sleep(schedule.RenewTurnEvery)
			require.False(t, n.granted("waits"))
		}
		time.Sleep(5 * time.Minute)
		require.True(t, n.granted("waits"))
		require.Equal(t, []string{"waits"}, kv.BackupTurns.IDs(s))
		require.Zero(t, n.timestamp("last_success"))
	})
}

func TestManualBackupIsReportedButReplacesNoScheduledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &backupStore{values: kv.Snapshot{}}
		n := start(t, s, day)
		time.Sleep(2 * time.Hour)
		began := time.Now().Add(-time.Minute).Unix()
		require.NoError(t, n.End(t.Context(), schedule.Result{Name: "quick", Duration: time.Minute}))
		require.NoError(t, n.End(t.Context(), schedule.Result{Name: "slow", Duration: time.Hour}))
		require.Equal(t, began, start(t, s, day).timestamp("last_success"))
		require.JSONEq(t, `{"name":"quick","start":946691941001}`, string(s.Value("backup/last")), "later releases read this format")
		require.True(t, n.granted("scheduled"))
	})
}

func TestStartOfScheduleSurvivesRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &backupStore{values: kv.Snapshot{}}
		since := time.Now().Unix()
		require.Equal(t, since, start(t, s, day).timestamp("scheduled_since"))
		time.Sleep(day)
		require.Equal(t, since, start(t, s, day).timestamp("scheduled_since"))

		stopped := start(t, s, 0)
		require.Zero(t, stopped.timestamp("scheduled_since"))
		_, err := stopped.Begin(t.Context(), "id")
		require.ErrorIs(t, err, schedule.ErrNoSchedule)
		since = time.Now().Unix()
		require.Equal(t, since, start(t, s, day).timestamp("scheduled_since"))
	})
}
