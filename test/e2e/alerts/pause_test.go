// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package alerts_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestPausedMajority freezes the leader and a follower, as a live migration does. The leader usually
// stays in office, and must still take over the alerts and the samples of the island.
func TestPausedMajority(t *testing.T) {
	t.Parallel()
	am, in := startAlertmanager(t)
	x, dir := startExporter(t), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(`groups:
- name: pause
  rules:
  - {alert: Scraped, expr: 'count_over_time(always[20s]) >= 3'}
  - {alert: Trouble, expr: trouble == 1, for: 6s}
  - {alert: Over, expr: trouble == 2}
`), 0o644))
	config := filepath.Join(dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [rules.yml]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s']}]}]}
scrape_configs: [{job_name: pause, static_configs: [{targets: ['%s']}]}]
`, am.Addr, strings.TrimPrefix(x.URL, "http://")), 0o644))
	c := harness.New(t, "--config.file="+config)
	awaitAlert := func(name string) {
		harness.Await(t, time.Minute, "alert "+name, func(context.Context) error {
			if firing, _ := count(in); firing[name] == 0 {
				return fmt.Errorf("notifications: %+v", in.list())
			}
			return nil
		})
	}
	awaitAlert("Scraped")

	leader, follower := harness.Leader(t, c), c.Nodes[0]
	if follower == leader {
		follower = c.Nodes[1]
	}
	require.NoError(t, leader.Pause())
	require.NoError(t, follower.Pause())
	x.trouble.Store(1)
	awaitAlert("Trouble")
	require.NoError(t, follower.Resume())
	require.NoError(t, leader.Resume())

	harness.Await(t, time.Minute, "the merge", func(context.Context) error {
		for _, n := range c.Nodes {
			if _, err := os.Stat(filepath.Join(n.Dir, "island")); err == nil {
				return fmt.Errorf("%s still has its local store", n.Name)
			}
		}
		return nil
	})
	x.trouble.Store(2)
	awaitAlert("Over") // Earlier notifications have arrived by now.
	firing, resolved := count(in)
	require.Zero(t, resolved["Scraped"], "%+v", in.list())
	require.Equal(t, 1, firing["Scraped"], "%+v", in.list())
	require.Equal(t, 1, firing["Trouble"], "%+v", in.list())
}
