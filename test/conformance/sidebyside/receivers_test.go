// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestReceiversSideBySide checks that each receiver is off without its own flag.
func TestReceiversSideBySide(t *testing.T) {
	const remoteWrite, otlp = "--web.enable-remote-write-receiver", "--web.enable-otlp-receiver"
	paths := map[string]string{remoteWrite: "/api/v1/write", otlp: "/api/v1/otlp/v1/metrics"}
	for _, flags := range [][]string{nil, {otlp}, {remoteWrite}} {
		t.Run(strings.Join(flags, " "), func(t *testing.T) {
			stock := harness.Stock(t, local.StockOptions{Bin: harness.BuildStock(t), Flags: flags}).Client()
			defer stock.Close()
			c := harness.Prepare(t, local.ClusterOptions{Nodes: 1})
			c.Nodes[0].RemoveFlag(remoteWrite)
			c.Nodes[0].AddFlags(flags...)
			harness.Start(t, c)
			node := harness.Clients(t, c.Nodes)[0]
			for flag, path := range paths {
				want, got := doRequest(t, stock, http.MethodPost, path, ""), doRequest(t, node, http.MethodPost, path, "")
				if slices.Contains(flags, flag) {
					require.NotEqual(t, http.StatusNotFound, got.Status, path)
					continue
				}
				require.Equal(t, http.StatusNotFound, want.Status, path)
				require.Equal(t, want.Status, got.Status, path)
				require.Equal(t, string(want.Body), string(got.Body), path)
			}
		})
	}
}
