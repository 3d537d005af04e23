// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const scheduleRelease = "testdata/v0.6-level19/schedule"

// scheduleFlags returns the flags of a node with roles, whose next backup is never due.
func scheduleFlags(t *testing.T) []string {
	t.Helper()
	roles := filepath.Join(t.TempDir(), "roles.yml")
	require.NoError(t, os.WriteFile(roles, []byte("anonymous: [admin]\n"), 0o600))
	return []string{"--backup.interval=100y", "--web.roles.file=" + roles}
}

// backupTimes returns when the node's schedule and the last backup began.
func backupTimes(t *testing.T, n *local.Server) (times [2]float64) {
	t.Helper()
	cl := harness.Clients(t, []*local.Server{n})[0]
	harness.Await(t, deadline, "the times of the backups", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err != nil {
			return err
		}
		times[0] = m.Sum("deucalion_backup_scheduled_since_timestamp_seconds")
		times[1] = m.Sum("deucalion_backup_last_success_timestamp_seconds")
		if times[0] == 0 || times[1] == 0 {
			return errNotYet
		}
		return nil
	})
	return times
}

// TestRecordedSchedule starts a node that has taken a scheduled backup, and has run with roles.
func TestRecordedSchedule(t *testing.T) {
	t.Parallel()
	recorded, err := os.ReadFile(scheduleRelease + ".json")
	require.NoError(t, err)
	var want [2]float64
	require.NoError(t, json.Unmarshal(recorded, &want))
	all := t.TempDir()
	unpack(t, scheduleRelease, all)
	n := prepareNodeWithFlags(t, scheduleFlags(t))
	require.NoError(t, os.Remove(n.Dir))
	require.NoError(t, os.Rename(filepath.Join(all, n.Name), n.Dir))

	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	out, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), "--config.file="+os.DevNull, "--storage.tsdb.path="+n.Dir,
		"--web.listen-address=127.0.0.1:0", "--cluster.listen-address=127.0.0.1:0").CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "this node last ran with roles")

	start(t, n)
	requireHeldLevel(t, n)
	require.Equal(t, want, backupTimes(t, n))
	location := t.TempDir()
	runCommand(t, "backup", "--if-due", "--keep=1", "--url="+n.Addr, "--to="+location)
	require.NoDirExists(t, filepath.Join(location, "backup"))
}
