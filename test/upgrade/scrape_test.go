// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	mixedTargets  = 24 // Enough for every node to own some.
	mixedInterval = time.Second
)

// TestScrapesInRollingUpgrade checks that every target is scraped and stored once per interval while
// a cluster has nodes of both versions, whichever version leads, and after a rollout in that state.
func TestScrapesInRollingUpgrade(t *testing.T) {
	previous := lastRelease(t)
	m := &mixedCluster{t: t, config: filepath.Join(t.TempDir(), "prometheus.yml")}
	m.targets = fake.StaticTargets("queue 1\n")
	t.Cleanup(m.targets.Close)
	m.configure("a")
	c := startRelease(t, previous, "--config.file="+m.config)
	m.client = harness.Clients(t, c.Nodes)[0]
	m.awaitScrapedOnce("before the upgrade")
	harness.Upgrade(t, c.Nodes[0])
	makeLeader(t, c, c.Nodes[0])
	m.awaitScrapedOnce("with one upgraded node, which leads")

	harness.Upgrade(t, c.Nodes[1])
	makeLeader(t, c, c.Nodes[2])
	m.awaitScrapedOnce("with one old node, which leads")

	m.configure("b")
	for _, n := range c.Nodes {
		require.NoError(t, n.Reload())
	}
	m.awaitScrapedOnce("after a rollout to both versions")
	runCommand(t, "peers", "--url="+c.Nodes[0].Addr, "--wait-for-agreement")

	harness.Upgrade(t, c.Nodes[2])
	runCommand(t, "peers", "--url="+c.Nodes[0].Addr, "--wait-for-agreement")
	m.awaitScrapedOnce("after the upgrade")

	// A slow machine can delay a scrape, but cannot add one.
	for key, samples := range readAll(t, c.Nodes[0]) {
		slots := (samples[len(samples)-1].T-samples[0].T)/mixedInterval.Milliseconds() + 1
		if strings.Contains(key, `"up"`) {
			require.LessOrEqual(t, int64(len(samples)), slots+2, "%s was stored twice: %v", key, samples)
		}
	}
}

// makeLeader transfers leadership to n, which may already lead or may still be catching up.
func makeLeader(t *testing.T, c *local.Cluster, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, deadline, n.Name+" to lead", func(ctx context.Context) error {
		if leader, err := c.Leader(ctx); err != nil || leader == n {
			return err
		}
		resp, err := cl.Post(ctx, "/api/v1/admin/cluster/transfer_leader", url.Values{"id": {n.Name}})
		if err != nil {
			return err
		}
		return errors.Join(errNotYet, resp.Err())
	})
}

// mixedCluster holds the targets and the configuration of TestScrapesInRollingUpgrade.
type mixedCluster struct {
	t       *testing.T
	targets *fake.Targets
	client  *client.Client
	config  string // The path of the file that all nodes load.
	team    string // The label that relabeling adds.
}

func (m *mixedCluster) configure(team string) {
	m.team = team
	text := fmt.Sprintf("global: {scrape_interval: %s}\nscrape_configs:\n- {relabel_configs: [{target_label: team, replacement: %s}], %s\n",
		mixedInterval, team, strings.TrimPrefix(m.targets.ScrapeConfig("app", mixedTargets), "{"))
	require.NoError(m.t, os.WriteFile(m.config, []byte(text), 0o666))
}

// awaitScrapedOnce waits for a period of four intervals in which every target is stored with the
// current labels only, and gets no more requests than one node would send.
func (m *mixedCluster) awaitScrapedOnce(when string) {
	m.t.Helper()
	harness.Await(m.t, deadline, "every target to be scraped once "+when, func(ctx context.Context) error {
		begin := time.Now()
		time.Sleep(4 * mixedInterval)
		recorded, period := m.targets.Since(begin), time.Since(begin)
		for target, scrapes := range recorded {
			if len(scrapes) > int(period/mixedInterval)+1 {
				return fmt.Errorf("%s got %d requests in %s", target, len(scrapes), period)
			}
		}
		recent := fmt.Sprintf("[%dms]", period.Milliseconds())
		if err := m.client.Expect(ctx, fmt.Sprintf(`count(count_over_time(up{team=%q}%s) >= 2)`, m.team, recent), mixedTargets); err != nil {
			return err
		}
		return m.client.Expect(ctx, "count(count_over_time(up"+recent+"))", mixedTargets)
	})
}
