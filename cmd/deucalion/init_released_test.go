// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
)

// TestInitUpdatesReleasedDirectory adds a node to the directory that each release has written. The
// clock is set relative to the recording, so the result does not depend on today's date. After three
// years the certificates of the machines have expired, and after eleven also that of the CA.
func TestInitUpdatesReleasedDirectory(t *testing.T) {
	archives, err := filepath.Glob("../../test/upgrade/testdata/*/init.tar.gz")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		text, err := os.ReadFile(strings.TrimSuffix(archive, ".tar.gz") + ".json")
		require.NoError(t, err)
		var recordedAt time.Time
		require.NoError(t, json.Unmarshal(text, &recordedAt))
		for _, years := range []int{0, 3, 11} {
			t.Run(fmt.Sprintf("%s after %d years", filepath.Base(filepath.Dir(archive)), years), func(t *testing.T) {
				testUpdateOfReleasedDirectory(t, archive, recordedAt.AddDate(years, 0, 0), years > 0)
			})
		}
	}
}

func testUpdateOfReleasedDirectory(t *testing.T, archive string, now time.Time, expired bool) {
	dir := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", dir).CombinedOutput()
	require.NoError(t, err, "%s", out)
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		return string(text)
	}
	kept := map[string]string{}
	for _, name := range []string{
		"operator/cluster.key", "operator/ca-key.pem", "operator/admin.password", "operator/backup.password",
		"operator/config/prometheus.yml", "n1/cluster.key", "n1/node-key.pem",
	} {
		kept[name] = read(name)
	}
	certificate := read("n1/node.pem")
	installed := installedGeneration(t, filepath.Join(dir, "n1"))

	result, err := provision.Update(provision.Options{
		Dir: dir, Add: []string{"n4"}, Now: now, ReadFlags: readServerFlags, CheckFlags: checkServerFlags,
	})
	require.NoError(t, err)
	require.Equal(t, []string{"n1", "n2", "n3", "n4"}, result.Nodes)
	require.Contains(t, result.Generations, installed, "apply must accept the nodes that have the recorded files")
	require.Equal(t, "https://metrics:9090", result.URL)
	require.NotContains(t, strings.Join(result.Notes, "\n"), "edited by hand")
	for name, want := range kept {
		require.Equal(t, want, read(name), name)
	}
	require.Equal(t, expired, read("n1/node.pem") != certificate, "only a certificate that is due may be renewed")
	require.Equal(t, kept["n1/cluster.key"], read("n4/cluster.key"))
	require.Subset(t, strings.Fields(read("n4/deucalion.args")), []string{
		"--cluster.peer=n1:9190", "--cluster.bootstrap-expect=4", "--storage.tsdb.retention.time=1y",
	})
	require.Contains(t, strings.Fields(read("n1/deucalion.args")), "--web.enable-remote-write-receiver")
	require.Contains(t, read("n4/backup.args"), "/mnt/backups")
}

// installedGeneration returns the generation of a node that has the files in dir.
func installedGeneration(t *testing.T, dir string) nodefiles.Generation {
	t.Helper()
	status := nodefiles.NewReporter(dir).Status()
	require.Empty(t, status.Edited)
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	checksums := map[string]string{}
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
		checksums[e.Name()] = nodefiles.Checksum(content)
	}
	return cmp.Or(status.Generation, provision.ImpliedGeneration(checksums))
}
