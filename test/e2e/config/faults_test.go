// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestAbsentNodesAndQuorumLoss(t *testing.T) {
	t.Parallel()
	alertmanager := fake.NewAlertmanager()
	defer alertmanager.Close()
	c := harness.New(t, followPushes, "--cluster.island-after=5s", "--rules.alert.resend-delay=1s")
	first, second, third, d := c.Nodes[0], c.Nodes[1], c.Nodes[2], newDirectory(t)
	d.push(0, first)

	require.NoError(t, third.Kill())
	d.write("prometheus.yml", settings+"alerting: "+alertmanager.Config())
	d.write("rules/alerts.yml", "groups: [{name: alerts, rules: [{alert: Always, expr: vector(1)}]}]")
	require.Contains(t, d.push(0, first), "warning: node n3 is down")
	harness.Start(t, c)
	deucalion(t, 0, first, "peers", "--wait-for-agreement")
	require.EqualValues(t, 2, runningVersion(t, third))

	logs := map[string]string{}
	for _, n := range c.Nodes {
		logs[n.Name] = logOf(t, n)
	}
	require.NoError(t, second.Kill())
	require.NoError(t, os.RemoveAll(second.Dir))
	harness.Start(t, c)
	require.EqualValues(t, 2, runningVersion(t, second), "a wiped node is not ready before it has the bundle")
	requireSettingsKept(t, c, logs)

	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}
	require.NoError(t, second.Start())
	awaitAlert := func(name string) {
		t.Helper()
		since := time.Now()
		harness.Await(t, deadline, name, func(context.Context) error { return alertmanager.CheckReceived(name, since) })
	}
	awaitAlert("Always")
	require.Contains(t, d.push(1, second, "--timeout=2s"), "not available within 2s")
	unpacked := directory{t, filepath.Join(second.Dir, "pushed-config/current")}
	unpacked.write("rules/urgent.yml", "groups: [{name: urgent, rules: [{alert: Urgent, expr: vector(1)}]}]")
	require.NoError(t, second.Reload())
	awaitAlert("Urgent")

	require.NoError(t, second.Stop())
	deucalion(t, 0, nil, "recover", "--yes", second.Dir)
	require.NoError(t, second.Start())
	require.Contains(t, deucalion(t, 0, second, "config", "rollback"), "stored version 3: rollback to version 1")
	require.NoFileExists(t, filepath.Join(unpacked.path, "rules/urgent.yml"))
	awaitSample(t, second, "release", 1)
}

func TestNodeThatCannotUnpack(t *testing.T) {
	t.Parallel()
	c := harness.New(t, followPushes)
	first, broken, d := c.Nodes[0], c.Nodes[2], newDirectory(t)
	d.push(0, first)
	// Like a full disk, a file in the place of the directory makes every write fail.
	dir := filepath.Join(broken.Dir, "pushed-config")
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	d.record(2)
	out := d.push(1, first)
	require.Contains(t, out, "warning: on n3: could not check the files")
	require.Contains(t, out, "version 2 is stored, but not all nodes run it:\n  node n3: cannot unpack version 2")
	require.Contains(t, logOf(t, broken), "cannot unpack version 2")
	require.Zero(t, harness.Metrics(t, broken).Sum("prometheus_config_last_reload_successful"))
	require.EqualValues(t, 1, runningVersion(t, broken))
	require.Contains(t, deucalion(t, 1, first, "peers", "--wait-for-agreement", "--timeout=0"), "node n3 cannot load version 2")
	awaitSample(t, first, "release", 2)

	require.NoError(t, os.Remove(dir))
	awaitPage(t, broken, "/metrics", 200, "deucalion_config_pushed_version 2")
	deucalion(t, 0, first, "peers", "--wait-for-agreement")
}

func TestBundleThatFailsAtStart(t *testing.T) {
	t.Parallel()
	n, d, onNode := startNode(t, followPushes), newDirectory(t), directory{t, t.TempDir()}
	for i, c := range []struct{ section, broken string }{
		{"scrape_config_files: [%s/dir/a.yml]", "dir/a.yml"},                            // The file cannot be parsed.
		{"scrape_configs: [{job_name: a, scrape_failure_log_file: %s/dir/log}]", "dir"}, // A component rejects it.
	} {
		onNode.write("dir/a.yml", "")
		d.write("prometheus.yml", settings+fmt.Sprintf(c.section, onNode.path))
		d.push(0, n)
		require.NoError(t, n.Stop())
		require.NoError(t, os.RemoveAll(filepath.Join(onNode.path, "dir")))
		onNode.write(c.broken, "broken")
		require.NoError(t, n.Start())
		awaitPage(t, n, "/-/ready", 503, "this node has no configuration: ")
		require.Zero(t, harness.Metrics(t, n).Sum("prometheus_config_last_reload_successful"))
		require.Regexp(t, `node n1: .*`+onNode.path, d.push(1, n), "an unchanged push must report the failed reload")
		awaitPage(t, n, "/api/v1/status/runtimeinfo", 200, `"storageRetention":"1y"`)

		d.write("prometheus.yml", settings)
		d.record(i)
		d.push(0, n)
		harness.WaitReady(t, n)
		awaitSample(t, n, "release", i)
	}
}

func TestPushWhileAllDisksAreLow(t *testing.T) {
	t.Parallel()
	n, d := startNode(t, followPushes), newDirectory(t)
	free, _, err := durable.DiskSpace(n.Dir)
	require.NoError(t, err)
	n.AddFlags(fmt.Sprintf("--storage.min-free=%dB", free*5/4))
	restart(t, n)
	awaitPage(t, n, "/-/ready", 200, "--storage.min-free")
	d.push(0, n)
	awaitPage(t, n, "/api/v1/status/runtimeinfo", 200, `"storageRetention":"1y"`)
}

func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	source, d, backups := startNode(t, followPushes), newDirectory(t), t.TempDir()
	d.push(0, source)
	awaitSample(t, source, "release", 1)
	require.Contains(t, deucalion(t, 0, source, "backup", "--to="+backups), "configuration version 1")
	restore := func(n *local.Server, args ...string) string {
		return deucalion(t, 0, n, append([]string{"restore", "--from=" + backups}, args...)...)
	}
	require.Contains(t, restore(startNode(t)), "pushed configuration: not restored, because the target cluster runs without")

	target := startNode(t, followPushes)
	restore(target, "--skip-config")
	require.Zero(t, runningVersion(t, target))
	require.Contains(t, restore(target), "pushed configuration: restored as version 1")
	require.Contains(t, restore(target), "pushed configuration: unchanged, because the target cluster has it as version 1")
	deucalion(t, 0, target, "config", "diff", "--check", d.path)
	awaitSample(t, target, "release", 1)
	d.record(2)
	d.push(0, target) // The directory is not stale.
	require.Contains(t, restore(target), "not restored, because the target cluster has its own version 2")

	// A rollback returns to the files of the backup, under another request ID.
	deucalion(t, 0, target, "config", "rollback")
	require.Contains(t, restore(target), "unchanged, because the target cluster has it as version 3")
	require.EqualValues(t, 3, runningVersion(t, target))
}

func TestBucketAndPolicyStayWithTheNode(t *testing.T) {
	t.Parallel()
	own, d := directory{t, t.TempDir()}, newDirectory(t)
	own.write("bucket.yml", "type: FILESYSTEM\nconfig: {directory: "+t.TempDir()+"}\n")
	own.write("policy.yml", "rules: []")
	n := startNode(t, followPushes, "--objstore.config-file="+own.path+"/bucket.yml", "--storage.retention.policy-file="+own.path+"/policy.yml")
	d.write("prometheus.yml", "{}")
	require.Contains(t, d.push(1, n), "external_labels in the configuration file must name this cluster")
	d.write("prometheus.yml", settings)
	d.push(0, n)
	own.write("policy.yml", `rules: [{match: '{job="debug"}', retention: 2d}]`)
	require.NoError(t, n.Reload())
	awaitPage(t, n, "/api/v1/status/retention", 200, "debug")
}
