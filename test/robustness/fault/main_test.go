// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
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

// newSystem creates a system that is closed when the test finishes.
func newSystem(t *testing.T, number int) *fault.System {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	bin, clock := harness.Build(t, framework.FaultServer), true
	dir := t.TempDir()
	file := filepath.Join(dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(file, []byte(config), 0o644))
	s, err := fault.NewSystem(fault.SystemOptions{
		Bin: bin, Dir: dir, Number: number, Clock: clock, Flags: []string{"--config.file=" + file, fault.StalenessFlag},
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range append(s.Nodes, s.Spare) {
				if log, err := os.ReadFile(n.Log); err == nil {
					t.Logf("end of the log of %s:\n%s", n.Name, log[max(0, len(log)-5000):])
				}
			}
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}
