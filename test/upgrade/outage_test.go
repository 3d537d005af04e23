// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// outageRelease is the oldest recording. In those with episodes.json, the timestamps lie before the
// outage.
const outageRelease = "testdata/v0.1/outage"

// outage is the recorded query result of a node that had lost quorum.
type outage struct {
	At      int64             `json:"at"` // Query time in milliseconds.
	Scraped map[string]string `json:"scraped"`
}

// TestOutage starts three nodes on data directories that were recorded during an outage.
// Two nodes were killed, and the third kept scraping in island mode (degraded mode without quorum)
// until it was killed too. Every node must return the scrapes from before and during the outage.
func TestOutage(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("testdata/*/outage.tar.gz")
	require.NoError(t, err)
	require.Contains(t, archives, outageRelease+".tar.gz")
	for _, archive := range archives {
		release := strings.TrimSuffix(archive, ".tar.gz")
		t.Run(filepath.Base(filepath.Dir(release)), func(t *testing.T) { testOutage(t, release) })
	}
}

func testOutage(t *testing.T, release string) {
	t.Parallel()
	c := prepareOutage(t, "") // New scrapes would only interfere with the comparison.
	var want outage
	b, err := os.ReadFile(release + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(b, &want))
	all := t.TempDir()
	unpack(t, release, all)
	for _, n := range c.Nodes {
		require.NoError(t, os.RemoveAll(n.Dir))
		require.NoError(t, os.CopyFS(n.Dir, os.DirFS(filepath.Join(all, n.Name))))
	}
	harness.Start(t, c)
	for _, n := range c.Nodes {
		harness.Await(t, deadline, n.Name+" to have the scrapes of the outage", func(context.Context) error {
			got := scraped(t, n, want.At)
			for at, value := range want.Scraped {
				if got[at] != value {
					return fmt.Errorf("%w: %d of %d scrapes", errNotYet, len(got), len(want.Scraped))
				}
			}
			return nil
		})
	}
}

func prepareOutage(t *testing.T, job string) *local.Cluster {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs: [%s]\n", job), 0o600))
	return harness.Prepare(t, local.ClusterOptions{Flags: []string{"--config.file=" + file, "--cluster.island-after=5s"}})
}

// scraped returns values by timestamp. It uses PromQL, which is the only reader of island mode in
// older releases.
func scraped(t *testing.T, s *local.Server, at int64) map[string]string {
	cl := s.Client()
	defer cl.Close()
	r, err := cl.At(client.Local).Query(t.Context(), "answer[5m]", at)
	require.NoError(t, err)
	out := map[string]string{}
	for _, x := range r.Series {
		for _, p := range x.Points {
			out[p.T.String()] = p.Value
		}
	}
	return out
}
