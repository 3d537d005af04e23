// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestMoveBucketBackToPrometheus gives stock Prometheus the history of a cluster whose nodes have
// dropped most of it, and checks that Prometheus can continue that history.
func TestMoveBucketBackToPrometheus(t *testing.T) {
	const window = "storage: {tsdb: {out_of_order_time_window: 2h}}"
	s := newSite(t)
	s.useBucket()
	page := section(t, "../start/migrate.md", "move-back-to-prometheus")
	n := s.clusterWithHistory(1)[0]

	// The bucket still has these samples when the backup starts.
	before := s.began.Add(-20 * day)
	cl := n.Client()
	defer cl.Close()
	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`{job="debug"}`}, "end": {client.Seconds(before.UnixMilli())}}))
	s.want = filter(s.want, func(series string, at time.Time) bool {
		return !strings.Contains(series, "debug") || at.After(before)
	})

	export := t.TempDir()
	for range 2 {
		s.write(n)
		s.run(page.command("backup", "--to="+export, "--keep=1", n.url(), "--http.config.file="+s.file("http.yml", "{}"))...)
	}
	s.requireSamples(n)
	s.stop(n)

	prometheus := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Data: filepath.Join(export, "backup"),
		Config: "global: {external_labels: {cluster: eu1}}\n" + window, Flags: []string{"--web.enable-remote-write-receiver", "--web.enable-admin-api"},
	})
	n = &node{Server: prometheus.Server}
	s.requireSamples(n)
	s.write(n)
	s.post(n, "snapshot", nil)
	s.stop(n)
	s.start(n)
	s.requireSamples(n)
}
