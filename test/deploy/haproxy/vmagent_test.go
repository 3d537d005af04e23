// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// With the documented flags, vmagent must lose nothing even without an out-of-order window. The
// samples are pushed to vmagent, because a scrape can time out on a busy machine.
func TestVMAgentThroughFailovers(t *testing.T) {
	t.Parallel()
	bin := harness.BuildVMAgent(t)
	c := harness.New(t, harness.WithoutWindow(t))
	agent := startVMAgent(t, bin, harness.StartBalancer(t, c.Nodes))
	cl := agent.Client()
	defer cl.Close()
	source{
		series: "pushed",
		send: func(ctx context.Context, n, ms int64) error {
			return cl.Write(ctx, []prompb.TimeSeries{{
				Labels:  []prompb.Label{{Name: "__name__", Value: "pushed"}},
				Samples: []prompb.Sample{{Timestamp: ms, Value: float64(n)}},
			}})
		},
		retries: func() float64 { return harness.Metrics(t, agent).Sum("vmagent_remotewrite_retries_count_total") },
	}.testFailovers(t, c)
	m := harness.Metrics(t, agent)
	require.Contains(t, m, "vmagent_remotewrite_packets_dropped_total")
	require.Zero(t, m.Sum("vmagent_remotewrite_packets_dropped_total"))
}

// startVMAgent starts vmagent with the flags of the manual.
func startVMAgent(t *testing.T, bin string, b *harness.Balancer) *local.Server {
	t.Helper()
	page, err := os.ReadFile("../../../docs/how-to/senders.md")
	require.NoError(t, err)
	work := t.TempDir()
	text := strings.NewReplacer("deucalion:9090", b.Addr, "/var/lib/vmagent", work).Replace(string(page))
	flags := regexp.MustCompile(`(?m)^-remoteWrite\..*$`).FindAllString(text, -1)
	require.Subset(t, flags, []string{"-remoteWrite.url=http://" + b.Addr + "/api/v1/write", "-remoteWrite.tmpDataPath=" + work})

	agent := harness.PrepareProgram(t, bin, func(addr string) []string { return append(flags, "-httpListenAddr="+addr) })
	require.NoError(t, agent.Start())
	harness.WaitReady(t, agent)
	return agent
}
