// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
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
	previous := os.Getenv("DEUCALION_PREVIOUS_BIN")
	if previous == "" {
		t.Skip(`needs the binary of an earlier release; run "make upgrade"`)
	}
	m := &mixedCluster{t: t, config: filepath.Join(t.TempDir(), "prometheus.yml"), requests: map[string]int{}}
	m.targets = &fake.Targets{Server: httptest.NewServer(http.HandlerFunc(m.serveTarget))}
	t.Cleanup(m.targets.Close)
	m.configure("a")
	link := filepath.Join(t.TempDir(), "deucalion")
	require.NoError(t, os.Symlink(previous, link))
	c := harness.Prepare(t, local.ClusterOptions{Bin: link, Flags: []string{"--config.file=" + m.config}})
	harness.Start(t, c)
	m.client = harness.Clients(t, c.Nodes)[0]
	m.awaitScrapedOnce("before the upgrade")
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink(os.Getenv("DEUCALION_BIN"), link))
	upgradeNode := func(i int) {
		require.NoError(t, c.Nodes[i].Stop())
		start(t, c.Nodes[i])
	}

	upgradeNode(0)
	makeLeader(t, c, c.Nodes[0])
	m.awaitScrapedOnce("with one upgraded node, which leads")

	upgradeNode(1)
	makeLeader(t, c, c.Nodes[2])
	m.awaitScrapedOnce("with one old node, which leads")

	m.configure("b")
	for _, n := range c.Nodes {
		require.NoError(t, n.Reload())
	}
	m.awaitScrapedOnce("after a rollout to both versions")
	runCommand(t, "peers", "--url="+c.Nodes[0].Addr, "--wait-for-agreement")

	upgradeNode(2)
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

	mu       sync.Mutex     // Protects requests.
	requests map[string]int // By target.
}

func (m *mixedCluster) serveTarget(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests[r.Host]++
	fmt.Fprintln(w, "queue 1")
}

func (m *mixedCluster) requestCounts() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.requests)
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
		begin, before := time.Now(), m.requestCounts()
		time.Sleep(4 * mixedInterval)
		after, period := m.requestCounts(), time.Since(begin)
		for target, n := range after {
			if n -= before[target]; n > int(period/mixedInterval)+1 {
				return fmt.Errorf("%s got %d requests in %s", target, n, period)
			}
		}
		recent := fmt.Sprintf("[%dms]", period.Milliseconds())
		if err := m.client.Expect(ctx, fmt.Sprintf(`count(count_over_time(up{team=%q}%s) >= 2)`, m.team, recent), mixedTargets); err != nil {
			return err
		}
		return m.client.Expect(ctx, "count(count_over_time(up"+recent+"))", mixedTargets)
	})
}
