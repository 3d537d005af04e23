// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// mockMachine makes ssh run its command here, and returns the directory with the state of the machine.
// PATH has nothing but the mocks, so the real systemctl is out of reach.
func mockMachine(t *testing.T, systemctl string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, script := range map[string]string{
		"ssh":       `[ ! -e "$PATH/off" ] || { echo refused >&2; exit 255; }; echo Welcome; exec sh -c "$2"`,
		"sudo":      `exec "$@"`,
		"cat":       `if [ -e "$PATH/rebooted" ]; then echo second; else echo first; fi`,
		"busctl":    `if [ -e "$PATH/pending" ]; then echo b true; else echo b false; fi`,
		"systemctl": `[ "$1" = is-enabled ] || echo "$1" >>"$PATH/calls"; ` + systemctl,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	}
	require.NoError(t, os.Symlink("/bin/sh", filepath.Join(dir, "sh")))
	t.Setenv("PATH", dir)
	return dir
}

func TestRebootStopsTheNodeFirst(t *testing.T) {
	for name, test := range map[string]struct{ systemctl, calls, failure string }{
		"success":         {calls: "stop\nreboot\n"},
		"hangup":          {systemctl: `[ "$1" != stop ] || kill -HUP $PPID`, calls: "stop\nreboot\n"},
		"lost exit code":  {systemctl: `[ "$1" != reboot ] || kill -KILL $PPID`, calls: "stop\nreboot\n"},
		"inhibited":       {systemctl: `[ "$1" != reboot ] || { echo inhibited >&2; exit 1; }`, calls: "stop\nreboot\nstart\n", failure: "inhibited"},
		"already pending": {systemctl: `[ "$1" != reboot ] || { : >"$PATH/pending"; exit 1; }`, calls: "stop\nreboot\n"},
		"failure to stop": {systemctl: `[ "$1" != stop ] || { echo canceled >&2; exit 1; }`, calls: "stop\nstart\n", failure: "canceled"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := mockMachine(t, test.systemctl)
			err := rebootWork(nil).Run(t.Context(), "n1")
			if test.failure == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, test.failure)
			}
			calls, err := os.ReadFile(filepath.Join(dir, "calls"))
			require.NoError(t, err)
			require.Equal(t, test.calls, string(calls))
		})
	}
}

func TestRebootNeedsNewBootID(t *testing.T) {
	dir := mockMachine(t, "")
	work := rebootWork(nil)
	require.NoError(t, work.Check(t.Context(), "n1"))
	require.NoFileExists(t, filepath.Join(dir, "calls"))
	require.NoError(t, work.Run(t.Context(), "n1"))
	require.ErrorContains(t, work.Verify(t.Context(), "n1"), "has not rebooted")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "off"), nil, 0o600))
	require.ErrorContains(t, work.Verify(t.Context(), "n1"), "refused")

	require.NoError(t, os.Rename(filepath.Join(dir, "off"), filepath.Join(dir, "rebooted")))
	require.NoError(t, work.Verify(t.Context(), "n1"))
}
