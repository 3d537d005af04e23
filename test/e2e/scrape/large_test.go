// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package scrape_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// Every node shows each scrape of a very large target as a whole, including the first, and the leader
// stays in office.
func TestLargeTarget(t *testing.T) {
	const series, scrapes = 500_000, 3
	farm := fake.NewTargets(series)
	t.Cleanup(farm.Close)
	path := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(path, nil, 0o644))
	c := harness.New(t, "--config.file="+path, "--web.enable-lifecycle")
	harness.Leader(t, c)
	term := harness.Term(t, c)
	yaml := fmt.Sprintf("global: {scrape_interval: 15s, scrape_timeout: 15s}\nscrape_configs: [%s]\n", farm.ScrapeConfig("large", 1))
	require.NoError(t, os.WriteFile(path, []byte(yaml), 0o644))
	nodes := harness.Clients(t, c.Nodes)
	for _, n := range nodes {
		response, err := n.Post(t.Context(), "/-/reload", nil)
		require.NoError(t, err)
		require.NoError(t, response.Err())
	}

	// The series of the first and the last path lie at the two ends of a scrape.
	ends := fmt.Sprintf(`http_requests_total{code="200",path=~"/p0|/p%d"}`, series/10-1)
	torn := fmt.Sprintf("(sum(count_over_time(%s[1h])) or vector(0)) - 2 * (sum(sum_over_time(up[1h])) or vector(0))", ends)
	stored := fmt.Sprintf("sum_over_time(up[1h]) >= bool %d", scrapes)
	harness.Await(t, 2*waitTimeout, "the scrapes", func(ctx context.Context) error {
		for start := time.Now(); time.Since(start) < time.Second; {
			for _, n := range nodes {
				require.NoError(t, n.Expect(t.Context(), torn, 0))
			}
		}
		return nodes[0].Expect(ctx, stored, 1)
	})
	require.NoError(t, nodes[0].Expect(t.Context(), "count(http_requests_total)", series))
	require.Equal(t, term, harness.Term(t, c))
}
