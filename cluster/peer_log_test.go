// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

func TestOnlyUnplannedAbsencesWarn(t *testing.T) {
	simulate(t, func(t *sim) {
		log, err := os.OpenFile(filepath.Join(t.TempDir(), "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		require.NoError(t, err)
		t.Cleanup(func() { _ = log.Close() })
		warningsAfter := func(d time.Duration) string {
			time.Sleep(d)
			text, err := os.ReadFile(log.Name())
			require.NoError(t, err)
			require.NoError(t, log.Truncate(0))
			return string(text)
		}
		nodes := startCluster(t, func(c *cluster.Config) {
			c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		warningsAfter(time.Minute)
		n, others := leaderOf(t, nodes)
		n.cfg.ListenAddress = n.ListenAddress()
		const changes = "deucalion_cluster_leader_changes_total"
		before := others[0].metric(changes)

		n.stop()
		time.Sleep(90 * time.Second)
		n.start()
		require.Empty(t, warningsAfter(time.Minute), "a slow restart")
		require.Equal(t, before+1, others[0].metric(changes))
		require.Zero(t, n.metric(changes))

		n.stop()
		require.Contains(t, warningsAfter(130*time.Second), "2 of 3 voters are available", "a node that stays away")
		n.start()
		warningsAfter(time.Minute)

		n.crash()
		require.Regexp(t, `failed to heartbeat to.* peer=`+n.ID(), warningsAfter(5*time.Second), "a crash")
	})
}
