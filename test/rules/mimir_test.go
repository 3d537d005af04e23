// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules_test

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func buildMimirClient(t *testing.T) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	bin := filepath.Join(t.TempDir(), "mimir")
	out, err := exec.CommandContext(ctx, "go", "build", "-C", "../mimir", "-buildvcs=false", "-ldflags=-w", "-o", bin).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return bin
}

// This test runs the client package of mimirtool, in the version that test/mimir/go.mod names.
func TestMimirClient(t *testing.T) {
	bin, dir := buildMimirClient(t), t.TempDir()
	config, _ := withRuleFile(t) // A sync must not try to delete the group of this file.
	n := startNode(t, enableAPI, config)
	mimir := func(code int, args ...string) string {
		t.Helper()
		return run(t, code, bin, append([]string{"http://" + n.Addr}, args...)...)
	}
	const namespace, name = "team/größe 100%+", "a/b c"
	sync := func(code int, groups ...string) string {
		t.Helper()
		return mimir(code, "sync", writeFile(t, dir, "a.yml", "namespace: "+namespace+"\ngroups: ["+strings.Join(groups, ",")+"]"))
	}
	const alert = `{name: h, query_offset: 1m, limit: 5, rules: [{alert: A, expr: "up\n== 0\n", for: 5m, labels: {a: "on"}}]}`
	require.YAMLEq(t, "created: 2", sync(0, group(name, "a", "vector(1)"), alert))
	require.YAMLEq(t, "{}", sync(0, group(name, "a", "vector(1)"), alert))
	require.YAMLEq(t, "{updated: 1, deleted: 1}", sync(0, group(name, "a", "vector(2)")))
	require.Contains(t, mimir(0, "get", namespace, name), "vector(2)")
	awaitResult(t, n, "a == 2")
	require.Contains(t, sync(1, "{name: x, source_tenants: [a], rules: [{record: x, expr: up}]}"), "source_tenants is not supported")

	// A change of only the labels of a group takes effect, although mimirtool does not compare them.
	for _, labels := range []string{"labels: {team: a},", "labels: {team: b},", ""} {
		text := "{name: g, " + labels + " rules: [{record: r, expr: up}]}"
		sync(0, text)
		require.YAMLEq(t, text, mustCall(t, 200, n, "GET", "", namespace, "g"))
		deucalion(t, 0, "rules", "diff", "--check", "--url="+n.Addr, dir)
	}

	// ovh/terraform-provider-mimirtool refreshes a namespace with this call, also after its deletion
	// (internal/provider/ruler_namespace_resource.go at 02c220ea).
	mustCall(t, 202, n, "POST", labeledGroup, "managed")
	require.YAMLEq(t, "managed: ["+labeledGroup+"]", mimir(0, "list", "managed"))
	mimir(0, "delete-namespace", "managed")
	require.YAMLEq(t, "{}", mimir(0, "list", "managed"))
}
