// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// interval is the scrape and evaluation interval, and also the scrape timeout.
	interval    = 5 * time.Second
	waitTimeout = 3 * time.Minute
)

func TestMain(m *testing.M) { harness.Main(m) }

// side is either the cluster or Prometheus.
type side struct {
	name        string
	cluster     *local.Cluster // Nil for Prometheus.
	servers     []*local.Server
	writeConfig func(yaml string) error
}

// startCluster returns once all three nodes scrape, so that no target moves for that reason later.
func startCluster(t *testing.T, config string) *side {
	t.Helper()
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	write := func(yaml string) error { return os.WriteFile(file, []byte(yaml), 0o600) }
	require.NoError(t, write(config))
	c := harness.New(t, "--web.enable-lifecycle", "--config.file="+file)
	cl := harness.Clients(t, c.Nodes)[0]
	harness.Await(t, waitTimeout, "the scraping nodes", func(ctx context.Context) error {
		var status struct {
			Nodes [3]struct {
				Members struct{ Nodes []string } `json:"scrape_members"`
			}
		}
		if err := cl.Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
			return err
		}
		for _, n := range status.Nodes {
			if len(n.Members.Nodes) < len(c.Nodes) {
				return fmt.Errorf("only %v scrape", n.Members.Nodes)
			}
		}
		return nil
	})
	return &side{name: "the cluster", cluster: c, servers: c.Nodes, writeConfig: write}
}

// startPrometheus enables the features that are always on in the cluster.
func startPrometheus(t *testing.T, config string) *side {
	t.Helper()
	s := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Config: config,
		Flags: []string{"--web.enable-lifecycle", "--enable-feature=exemplar-storage,metadata-wal-records"},
	})
	return &side{name: "Prometheus", servers: []*local.Server{s.Server}, writeConfig: s.Configure}
}

// sender returns the server that sends remote_write.
func (s *side) sender(t *testing.T) *local.Server {
	t.Helper()
	if s.cluster == nil {
		return s.servers[0]
	}
	return harness.Leader(t, s.cluster)
}

func (s *side) reload(t *testing.T, config string) {
	t.Helper()
	require.NoError(t, s.writeConfig(config))
	for _, cl := range harness.Clients(t, s.servers) {
		_, err := cl.Post(t.Context(), "/-/reload", nil)
		require.NoError(t, err, s.name)
	}
}

// await is harness.Await with one attempt per second, for checks that cost CPU time.
func await(t *testing.T, timeout time.Duration, what string, check func() error) {
	t.Helper()
	require.NoError(t, retry(timeout, check), "waiting for %s", what)
}

// retry repeats check until it succeeds, or returns its last error after the timeout.
func retry(timeout time.Duration, check func() error) error {
	deadline := time.Now().Add(timeout)
	err := check()
	for err != nil && time.Now().Before(deadline) {
		time.Sleep(time.Second)
		err = check()
	}
	return err
}
