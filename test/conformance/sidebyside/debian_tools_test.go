// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// compareTools checks that promtool gets the same query results from every server. The instant
// query uses a time at which all targets were still being scraped.
func compareTools(t *testing.T, servers []*local.Server, data client.Data) {
	t.Helper()
	last := int64(0)
	for _, samples := range data {
		last = max(last, samples[len(samples)-1].T)
	}
	for _, args := range [][]string{
		{"instant", "--time=" + client.Seconds(last-10_000), "", "sort(sum by (mode) (node_cpu_seconds_total))"},
		{"series", "--match=up", ""},
		{"labels", "", "job"},
	} {
		want := promtool(t, servers[0], args)
		require.NotEmpty(t, want)
		for _, s := range servers[1:] {
			require.Equal(t, want, promtool(t, s, args), "promtool query %v on %s", args, s.Name)
		}
	}
}

// promtool runs "promtool query" with args. An empty argument is replaced with the URL of s.
func promtool(t *testing.T, s *local.Server, args []string) string {
	t.Helper()
	full := []string{"query"}
	for _, a := range args {
		if a == "" {
			a = "http://" + s.Addr
		}
		full = append(full, a)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "promtool", full...).CombinedOutput()
	require.NoError(t, err, "promtool %v: %s", full, out)
	return string(out)
}
