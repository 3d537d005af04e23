// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// samplesSuffix names the file with all samples of a recorded outage, once its island has merged.
const samplesSuffix = "-samples"

// outage is the recorded query result of a node that had lost quorum.
type outage struct {
	At      int64             `json:"at"` // Query time in milliseconds.
	Scraped map[string]string `json:"scraped"`
}

// TestOutage starts three nodes on data directories that were recorded during an outage.
// Two nodes were killed, and the third kept scraping in island mode (degraded mode without quorum)
// until it was killed too. Every node must return the scrapes from before and during the outage.
func TestOutage(t *testing.T) { forEachRecording(t, "outage", testOutage) }

func testOutage(t *testing.T, release string) {
	c := mergeOutage(t, release)
	requireHeldLevel(t, c.Nodes...)
	want := recorded(t, release+samplesSuffix).Data
	for _, n := range c.Nodes {
		require.Empty(t, client.Diff(want, untilEndOf(want, harness.ReadAll(t, n)), 10), n.Name)
	}
}

// mergeOutage starts the recorded nodes, and waits until all have the scrapes of the island.
func mergeOutage(t *testing.T, release string) *local.Cluster {
	c := prepareOutage(t, "") // New scrapes would only interfere with the comparison.
	var during outage
	readJSON(t, release, &during)
	unpackCluster(t, release, c)
	harness.Start(t, c)
	awaitMerged(t, c, during)
	return c
}

func prepareOutage(t *testing.T, job string) *local.Cluster {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs: [%s]\n", job), 0o600))
	return harness.Prepare(t, local.ClusterOptions{Flags: []string{"--config.file=" + file, "--cluster.island-after=5s", longRetention}})
}

// scraped returns values by timestamp. It uses PromQL, which also reads the store of an island.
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
