// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"encoding/json"
	"os"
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
	return []string{"--backup.interval=100y", rolesFlag(t)}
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
	flags := scheduleFlags(t)
	n := prepareNodeWithFlags(t, flags)
	require.NoError(t, os.Remove(n.Dir))
	require.NoError(t, os.Rename(filepath.Join(all, n.Name), n.Dir))

	n.RemoveFlag("--web.roles.file")
	require.NoError(t, n.Start())
	awaitLack(t, n, "roles")
	require.NoError(t, n.Stop())

	n.AddFlags(flags[1])
	start(t, n)
	requireHeldLevel(t, n)
	require.Equal(t, want, backupTimes(t, n))
	location := t.TempDir()
	runCommand(t, "backup", "--if-due", "--keep=1", "--url="+n.Addr, "--to="+location)
	require.NoDirExists(t, filepath.Join(location, "backup"))
}
