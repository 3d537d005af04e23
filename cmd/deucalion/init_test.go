// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func mustInit(t *testing.T, args string) string {
	t.Helper()
	stdout, stderr, code := runCLI(t, strings.Fields("init cluster "+args)...)
	require.Equal(t, cli.ExitOK, code, stderr)
	return stdout
}

// installed returns an argument for a file of a node, whose paths lead to the node's directory.
func installed(t *testing.T, node, file string) string {
	t.Helper()
	text, err := os.ReadFile("cluster/" + node + "/" + file)
	require.NoError(t, err)
	writeNodeFiles(t, map[string]string{file: strings.ReplaceAll(string(text), "/etc/deucalion", "cluster/"+node)})
	return "@" + file
}

func TestInitWritesFilesThatTheNodesAccept(t *testing.T) {
	t.Chdir(t.TempDir())
	stdout := mustInit(t, "node1 10.0.0.2 fd00::3 --balancer=metrics --backup=/mnt/backups")
	require.Contains(t, stdout, "Changed directories: 10.0.0.2 fd00::3 metrics node1 operator\n")
	require.Contains(t, stdout, "deucalion apply cluster --package")

	writeNodeFiles(t, map[string]string{
		"cluster/operator/extra.args": "\ufeff--storage.tsdb.retention.time 1y # Audits.\r\n--query.timeout=\"1m\"\r\n--no-web.enable-lifecycle",
	})
	stdout = mustInit(t, "node4")
	require.Contains(t, stdout, "deucalion apply cluster\n")
	for _, node := range []string{"node1", "10.0.0.2", "fd00::3", "node4"} {
		args := installed(t, node, "deucalion.args")
		passed, failed := checkConfig(t, "cluster/operator/config/prometheus.yml "+args)
		require.Empty(t, failed)
		require.Subset(t, passed, []string{"prometheus.yml", "deucalion-alerts.yml", "web.yml", "roles.yml", "cluster.key"})
		o, err := parse(t, args)
		require.NoError(t, err)
		require.Equal(t, time.Minute, o.server.Query.Engine.Timeout)
		require.Equal(t, "https://metrics:9090", o.server.Web.ExternalURL)

		command, _ := commands().Find([]string{"backup"})
		backup := command.Define(io.Discard, io.Discard)
		require.NoError(t, cli.ParseArgs(backup.App, []string{"--if-due", installed(t, node, "backup.args")}))
		require.NoError(t, backup.Node.Parse(io.Discard))
	}
}

func TestInitRejectsFlagsThatWouldStopTheNodes(t *testing.T) {
	t.Chdir(t.TempDir())
	mustInit(t, "node1")
	for text, want := range map[string]string{
		"--storage.tsdb.retention.tme=1y":          "extra.args, line 2",
		"--storage.tsdb.retention.time=long":       "extra.args, line 2",
		"storage.tsdb.retention.time=1y":           "extra.args, line 2",
		"--cluster.insecure":                       "only one of",
		"--version":                                "exit instead of starting",
		"@cluster/node1/deucalion.args":            "which the nodes lack",
		"--query.timeout=1m\n--query.timeout=2m\n": "cannot be repeated",
	} {
		writeNodeFiles(t, map[string]string{"cluster/operator/extra.args": "# Mine.\n" + text})
		_, stderr, code := runCLI(t, "init", "cluster", "node2")
		require.Equal(t, cli.ExitFailed, code, text)
		require.Contains(t, stderr, want)
		require.NoDirExists(t, "cluster/node2")
	}
}
