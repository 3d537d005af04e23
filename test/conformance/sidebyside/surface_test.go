// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// startSurface starts a stock Prometheus and a single-node cluster with the same configuration and
// flags.
func startSurface(t *testing.T, yaml string) (stock, node *client.Client) {
	t.Helper()
	flags := []string{
		"--web.enable-lifecycle", "--web.enable-otlp-receiver", "--web.enable-remote-write-receiver",
		"--enable-feature=search-api,otlp-native-delta-ingestion",
	}
	dir := t.TempDir()
	s := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Dir: dir, Data: filepath.Join(t.TempDir(), "data"),
		Config: yaml + "\nstorage: {tsdb: {out_of_order_time_window: 1h}}", // The node's default.
		Flags:  append([]string{"--web.enable-admin-api"}, flags...),
	})
	file := filepath.Join(dir, "same.yml")
	require.NoError(t, os.WriteFile(file, []byte(yaml), 0o600))
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: append([]string{"--config.file=" + file}, flags...)})
	harness.Start(t, c)
	stock, node = s.Client(), c.Nodes[0].Client()
	t.Cleanup(stock.Close)
	t.Cleanup(node.Close)
	return stock, node
}

func doRequest(t *testing.T, c *client.Client, method, path, accept string) *client.Response {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	header := http.Header{"Content-Type": {"application/x-protobuf"}}
	if accept != "" {
		header.Set("Accept", accept)
	}
	resp, err := c.Do(ctx, method, path, header, nil)
	require.NoError(t, err)
	return resp
}
