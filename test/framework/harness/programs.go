// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// Installed returns the path of an installed program, and skips the test if there is none.
func Installed(t testing.TB, name string) string {
	t.Helper()
	bin, err := exec.LookPath(name)
	if err != nil {
		// On Debian, only root has this directory in PATH.
		bin, err = exec.LookPath(filepath.Join("/usr/sbin", name))
	}
	if err != nil {
		t.Skipf(`%s is not installed; run "make deps"`, name)
	}
	return bin
}

// FreeAddress reserves a loopback address until the test finishes.
func FreeAddress(t testing.TB) string {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	port, err := ports.Take()
	require.NoError(t, err)
	return fmt.Sprint("127.0.0.1:", port)
}

// PrepareProgram returns an unstarted program that is killed when the test finishes. args returns
// its arguments, given the address that it must listen on.
func PrepareProgram(t testing.TB, bin string, args func(addr string) []string) *local.Server {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	s, err := local.NewProgram(bin, t.TempDir(), &ports, args)
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, s.Kill())
		InspectLog(t, s.Name, s.Log)
	})
	return s
}

// Alertmanager starts the installed Alertmanager and waits until it is ready. It notifies the
// webhook URL of each alert separately, once when the alert fires and once when it resolves.
func Alertmanager(t testing.TB, webhook string) *local.Server {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "alertmanager.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `
route: {receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s, repeat_interval: 24h}
receivers: [{name: hook, webhook_configs: [{url: %q, send_resolved: true}]}]
`, webhook), 0o600))
	s := PrepareProgram(t, Installed(t, "prometheus-alertmanager"), func(addr string) []string {
		return []string{
			"--config.file=" + config, "--storage.path=" + dir,
			"--web.listen-address=" + addr, "--cluster.listen-address=",
		}
	})
	require.NoError(t, s.Start())
	WaitReady(t, s)
	return s
}
