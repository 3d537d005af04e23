// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// TestMakeRequirements records requirementsRelease with this tree's binary.
func TestMakeRequirements(t *testing.T) {
	n := prepareNodeWithFlags(t, []string{longRetention, rolesFlag(t)})
	start(t, n)
	writeOne(t, n, "orders", time.Now().UnixMilli())
	time.Sleep(10 * time.Second) // An outage begins at the leader's last heartbeat.
	require.NoError(t, n.Stop())
	time.Sleep(time.Minute)
	start(t, n)
	writeOne(t, n, "orders", time.Now().UnixMilli())
	// Only the widened window accepts this sample.
	writeOne(t, n, "orders", time.Now().Add(-2*time.Hour-30*time.Second).UnixMilli())
	data := readAll(t, n)
	require.NoError(t, n.Kill())
	require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
	pack(t, requirementsRelease, n.Dir, upgrade.Results{Data: data})
}

// TestMakeIncompleteBackup records incompleteRelease with this tree's binary.
func TestMakeIncompleteBackup(t *testing.T) {
	n := prepareNodeWithFlags(t, []string{longRetention})
	writeBlock(t, n.Dir, []prompb.TimeSeries{
		{Labels: client.Labels("__name__", "lost"), Samples: []prompb.Sample{{Timestamp: base - day, Value: 1}}},
	})
	require.NoError(t, os.Truncate(filepath.Join(migrate.Blocks(n.Dir)[0], "index"), 10))
	start(t, n)
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, deadline, "the failure of the migration", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err == nil && m.Sum("deucalion_adopt_failures_total") == 0 {
			return errNotYet
		}
		return err
	})
	writeOne(t, n, "orders", base)
	writeOne(t, n, "deleted", base)
	runCommand(t, "delete-series", "--yes", "--url="+n.Addr, "--match=deleted")

	location := t.TempDir()
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "backup", "--url="+n.Addr, "--to="+location).CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "migrate")
	data, err := cl.Read(t.Context(), base, base, &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: ".+"})
	require.NoError(t, err)
	pack(t, incompleteRelease, location, upgrade.Results{Data: data})
}
