// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	unitDir  = "../../../deploy/systemd/"
	unitFile = unitDir + "deucalion.service"
	argsFile = unitDir + "deucalion.args"
)

// TestUnit validates the units with systemd-analyze, after pointing them at the test binary.
func TestUnit(t *testing.T) {
	tool := harness.Installed(t, "systemd-analyze")
	const program = "/usr/local/bin/deucalion"
	dir, args := t.TempDir(), []string{"verify"}
	for _, name := range []string{"deucalion.service", "deucalion-backup.service", "deucalion-backup.timer"} {
		text, err := os.ReadFile(unitDir + name)
		require.NoError(t, err)
		if strings.HasSuffix(name, ".service") {
			require.Contains(t, string(text), "ExecStart="+program+" ")
		}
		unit := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(unit, []byte(strings.ReplaceAll(string(text), program, os.Getenv("DEUCALION_BIN"))), 0o644))
		args = append(args, unit)
	}
	out, err := exec.CommandContext(t.Context(), tool, args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), dir, "systemd-analyze warned about a unit")
}

// TestFlagsExist checks that the server has every flag that the deployment files and the guides
// for the installation and for load balancers pass to it.
func TestFlagsExist(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "--help").CombinedOutput()
	require.NoError(t, err)
	flag := regexp.MustCompile(`--(?:\[no-\])?([a-z]+\.[a-z0-9.-]*[a-z])`)
	have := map[string]bool{"http.config.file": true} // The guide passes it to subcommands.
	for _, m := range flag.FindAllStringSubmatch(string(out), -1) {
		have[m[1]] = true
	}
	for _, file := range []string{
		unitFile, argsFile, kubernetesDir + "/statefulset.yaml", kubernetesDir + "-secure/statefulset-patch.yaml",
		"../../../deploy/docker/Dockerfile", "../../../docs/how-to/install.md",
		"../../../docs/how-to/load-balancers.md",
	} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		found := flag.FindAllStringSubmatch(string(text), -1)
		require.NotEmpty(t, found, file)
		for _, m := range found {
			require.True(t, have[m[1]], "%s: --%s", file, m[1])
		}
	}
}
