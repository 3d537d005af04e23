// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Sender is a Prometheus that scrapes itself and remote-writes to the load balancer.
type Sender struct {
	*local.Stock
	send string // The configuration without the scrape job.
}

// StartSender starts Debian's Prometheus.
func StartSender(t *testing.T, b *Balancer) *Sender {
	t.Helper()
	return StartSenderTo(t, "{url: 'http://"+b.Addr+"/api/v1/write'}")
}

// StartSenderTo is like StartSender for any entry of the remote_write section. It runs Prometheus
// with the command prefix wrapper.
func StartSenderTo(t *testing.T, remoteWrite string, wrapper ...string) *Sender {
	t.Helper()
	s := &Sender{send: "global: {external_labels: {sender: stock}}\nremote_write: [" + remoteWrite + "]\n"}
	s.Stock = PrepareStock(t, local.StockOptions{Bin: Installed(t, "prometheus"), Config: s.send})
	s.Wrap(wrapper...)
	require.NoError(t, s.Start())
	WaitReady(t, s.Server)
	require.NoError(t, s.Configure(s.send+
		"scrape_configs: [{job_name: self, scrape_interval: 1s, static_configs: [{targets: ['"+s.Addr+"']}]}]\n"))
	require.NoError(t, s.Reload())
	return s
}

// Finish stops scraping, and checks that no sample failed to send and that every node has all
// samples.
func (s *Sender) Finish(t *testing.T, c *local.Cluster) {
	t.Helper()
	require.NoError(t, s.Configure(s.send))
	require.NoError(t, s.Reload())
	cl := s.Client()
	defer cl.Close()
	Await(t, time.Minute, "the last scrape", func(ctx context.Context) error {
		var targets struct{ ActiveTargets []any }
		err := cl.Data(ctx, "/api/v1/targets", nil, &targets)
		if err == nil && len(targets.ActiveTargets) > 0 {
			err = errors.New("targets are still active")
		}
		return err
	})
	want, err := cl.ReadAll(t.Context())
	require.NoError(t, err)
	require.Greater(t, want.Len(), 1000)
	for _, n := range c.Nodes {
		reader := n.Client().At(client.Linearizable)
		defer reader.Close()
		Await(t, time.Minute, "samples of the sender on "+n.Name, func(ctx context.Context) error {
			got, err := reader.ReadAll(ctx)
			if err != nil {
				return err
			}
			for key := range got {
				if _, ok := want[key]; !ok {
					delete(got, key) // Written by another client.
				}
			}
			if diff := client.Diff(want, got, 3); len(diff) > 0 {
				return errors.New(strings.Join(diff, "\n"))
			}
			return nil
		})
	}
	m, err := cl.Metrics(t.Context())
	require.NoError(t, err)
	for _, name := range []string{"prometheus_remote_storage_samples_failed_total", "prometheus_remote_storage_samples_dropped_total"} {
		require.Contains(t, m, name)
		require.Zero(t, m.Sum(name), name)
	}
	t.Logf("Prometheus sent %d samples and retried %v", want.Len(), m.Sum("prometheus_remote_storage_samples_retried_total"))
}
