// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/netns"
	"github.com/deucaliondb/deucalion/test/robustness/fault"
)

func TestMain(m *testing.M) { harness.Main(m) }

// config is the configuration of the nodes.
const config = `
global: {scrape_interval: 1s, evaluation_interval: 1s}
storage: {tsdb: {out_of_order_time_window: 30m}}
`

// skipWithoutNamespaces skips the test unless this machine can run a fault.System.
func skipWithoutNamespaces(t *testing.T) {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	skipWithout(t, "haproxy")
}

func skipWithout(t *testing.T, program string) {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf(`%v; run "make deps"`, err)
	}
}

// newSystem creates a system that is closed when the test finishes.
func newSystem(t *testing.T, o fault.SystemOptions) *fault.System {
	t.Helper()
	o.Dir = t.TempDir()
	file := filepath.Join(o.Dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(file, []byte(config), 0o644))
	o.Flags = append(o.Flags, "--config.file="+file)
	s, err := fault.NewSystem(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		for _, n := range append(s.Nodes, s.Spare) {
			harness.InspectLog(t, n.Name, n.Log)
		}
	})
	return s
}
