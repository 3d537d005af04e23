// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// oldServer starts the Prometheus to migrate from, with the data directory that the guide uses.
const oldServer = `
mkdir /etc/old
echo 'scrape_configs: [{job_name: old, scrape_interval: 1s, static_configs: [{targets: [old:9090]}]}]' >/etc/old/prometheus.yml
setsid prometheus --config.file=/etc/old/prometheus.yml --storage.tsdb.path=/var/lib/prometheus --web.enable-admin-api </dev/null >/var/lib/old.log 2>&1 &
`

// TestImportGuide runs the documented commands for importing the data of a running Prometheus. One
// node is enough, because test/e2e/admin covers imports into three nodes.
func TestImportGuide(t *testing.T) {
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	harness.Installed(t, "prometheus")
	net, err := netns.Create(2)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, net.Close()) })
	node, old := startMachine(t, net.Hosts[0]), startMachine(t, net.Hosts[1])
	for _, m := range []*machine{node, old} {
		m.must(t, fmt.Sprintf("cat >>/etc/hosts <<END\n%s node1\n%s old\nEND\n", node.Addr, old.Addr))
		m.must(t, "make build\ninstall -m 755 bin/deucalion /usr/local/bin/")
	}
	old.must(t, oldServer)
	old.awaitOutput(t, "curl -s 'localhost:9090/api/v1/query?query=up'", `"1"`)
	var before struct{ Data struct{ Result []any } }
	require.NoError(t, json.Unmarshal([]byte(old.must(t, "curl -s 'localhost:9090/api/v1/query?query=time()'")), &before))
	at := fmt.Sprintf("%.3f", before.Data.Result[0])

	// The node starts after that time, so only the import can give it those samples.
	node.must(t, "echo 'scrape_configs: [{job_name: old, scrape_interval: 1s, static_configs: [{targets: [old:9090]}]}]' >/etc/prometheus.yml\n"+
		"setsid deucalion --config.file=/etc/prometheus.yml --storage.tsdb.path=/var/lib/deucalion --web.enable-admin-api </dev/null >/var/lib/node.log 2>&1 &")
	up := func(at string) string { return "curl -s 'node1:9090/api/v1/query?query=up&time=" + at + "'" }
	old.awaitOutput(t, up(""), `"1"`)
	require.NotContains(t, old.must(t, up(at)), `"1"`)

	blocks, text := guide(t, "start/migrate-from-prometheus.md", "## Run side by side")
	require.Contains(t, text, "with `--web.enable-admin-api`")
	require.Len(t, blocks, 1)
	snapshot, transfer, found := strings.Cut(blocks[0], "\n")
	require.True(t, found)
	var created struct{ Data struct{ Name string } }
	require.NoError(t, json.Unmarshal([]byte(old.must(t, "{ "+snapshot+"\n} 2>/dev/null")), &created))
	require.Contains(t, transfer, "/NAME")
	transfer = strings.ReplaceAll(transfer, "/NAME", "/"+created.Data.Name)
	for range 2 { // The guide says that the import can be repeated.
		old.must(t, transfer)
		require.Contains(t, old.must(t, up(at)), `"1"`)
	}
}
