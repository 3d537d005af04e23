// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestPushWithoutQuorum(t *testing.T) {
	t.Parallel()
	alertmanager := fake.NewAlertmanager()
	defer alertmanager.Close()
	c := harness.New(t, followPushes, "--cluster.island-after=5s", "--rules.alert.resend-delay=1s")
	survivor, d := c.Nodes[1], newDirectory(t)
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.Addr)
	}
	override := func(code int, d directory, args ...string) string {
		t.Helper()
		args = append([]string{"config", "push", "--without-quorum", "--url=" + strings.Join(addresses, ","), d.path}, args...)
		return deucalion(t, code, nil, args...)
	}
	awaitAlert := func() {
		t.Helper()
		since := time.Now()
		harness.Await(t, deadline, "the alert", func(context.Context) error { return alertmanager.CheckReceived("Urgent", since) })
	}
	const visible = "node n2 runs files that were pushed without a quorum"
	d.write("prometheus.yml", settings+"alerting: "+alertmanager.Config())
	d.push(0, survivor)
	require.Contains(t, override(1, d), "has a quorum, so push without")

	require.NoError(t, c.Nodes[0].Kill())
	require.NoError(t, c.Nodes[2].Kill())
	awaitPage(t, survivor, "/-/ready", 503, "")
	require.Contains(t, override(1, newDirectory(t)), "so this push could undo it")
	d.write("rules/urgent.yml", "groups: [{name: urgent, rules: [{alert: Urgent, expr: vector(}]}]")
	require.Contains(t, override(1, d), "rules/urgent.yml")
	d.write("rules/urgent.yml", "groups: [{name: urgent, rules: [{alert: Urgent, expr: vector(1)}]}]")
	out := override(0, d)
	require.Contains(t, out, "running on n2, but not stored")
	require.Contains(t, out, "node n1 is unreachable")
	require.Contains(t, out, "node n3 is unreachable")
	awaitAlert()

	require.NoError(t, survivor.Kill())
	require.NoError(t, survivor.Start())
	awaitAlert()
	_, out = run(t, survivor, "peers")
	require.Contains(t, out, visible)
	require.Contains(t, override(0, d), "running on n2")

	// The files outlast the return of the quorum, and even an unchanged push replaces them.
	harness.Start(t, c)
	require.Contains(t, deucalion(t, 1, survivor, "peers", "--wait-for-agreement", "--timeout=2s"), visible)
	unpacked := filepath.Join(survivor.Dir, "pushed-config/current/rules/urgent.yml")
	require.FileExists(t, unpacked)
	require.Contains(t, deucalion(t, 0, survivor, "config", "rollback", "1"), "version 1 already has these files")
	require.NoFileExists(t, unpacked)
	deucalion(t, 0, survivor, "peers", "--wait-for-agreement")
	require.Contains(t, d.push(0, survivor), "stored version 2: rules/urgent.yml")
	awaitAlert()
}
