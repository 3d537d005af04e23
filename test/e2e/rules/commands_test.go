// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package rules_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSync(t *testing.T) {
	t.Parallel()
	n, dir := startNode(t, enableAPI), t.TempDir()
	rules := func(code int, args ...string) string {
		t.Helper()
		return deucalion(t, code, append(append([]string{"rules"}, args...), "--url="+n.Addr)...)
	}
	writeFile(t, dir, "a.yml", "groups: ["+group("g", "a", "vector(1)")+","+group("h", "b", "up")+"]")
	writeFile(t, dir, "team/ü b.yaml", "groups: [{name: .., labels: {team: x}, rules: [{alert: A, expr: up}]}]")
	require.Contains(t, rules(1, "diff", "--check", dir), "3 new, 0 changed, 0 deleted")
	require.Contains(t, rules(0, "list"), "no stored rule groups")
	require.Contains(t, rules(0, "sync", dir), `create group ".." in namespace "team/ü b"`)
	require.Contains(t, rules(0, "diff", "--check", dir), "3 unchanged")
	require.JSONEq(t, `[{"namespace":"team/ü b","name":"..","interval":null,"rules":1}]`, rules(0, "list", "-o", "json", "--namespace=team/ü b"))
	awaitResult(t, n, "a == 1")

	// None of these changes anything.
	before, empty, other := mustCall(t, 200, n, "GET", ""), t.TempDir(), t.TempDir()
	writeFile(t, dir, "a.yml", "groups: ["+group("g", "a", "vector(2)")+"]")
	writeFile(t, other, "z.yml", "groups: ["+group("z", "z", "up")+"]")
	require.Contains(t, rules(0, "diff", dir), "-    expr: vector(1)\n+    expr: vector(2)\n")
	require.Contains(t, rules(1, "sync", empty), "has no rule files")
	require.Contains(t, rules(1, "sync", other), "has no file for any stored namespace")
	require.Contains(t, rules(1, "sync", "--force", filepath.Join(dir, "typo")), "no such file")
	require.Contains(t, rules(1, "sync", "--namespace=typo", dir), `has the namespace "typo"`)
	invalid := writeFile(t, dir, "z.yml", "groups:\n- "+group("z", "z", "sum("))
	require.Contains(t, rules(1, "sync", dir), `z.yml: group "z": line 2:`)
	writeFile(t, dir, "z.yml", "groups: ["+group("z", "z", "limitk(1, up)")+"]") // Only the server rejects this.
	require.Contains(t, rules(1, "sync", dir), "experimental")
	for _, halfWritten := range []string{"# generated\n", "---\n", "groups:\n", "groups:\n- name: h\n", "groups:\n- name: h\n  rules:\n"} {
		writeFile(t, dir, "z.yml", halfWritten)
		require.Regexp(t, `z\.yml: .*complete the file`, rules(1, "diff", dir))
		require.Regexp(t, `z\.yml: .*complete the file`, rules(1, "sync", "--force", dir))
	}
	require.Equal(t, before, mustCall(t, 200, n, "GET", ""))
	require.NoError(t, os.Remove(invalid))

	require.Contains(t, rules(0, "sync", "--namespace=z", other), "1 new, 0 changed, 0 deleted")
	require.Contains(t, rules(0, "sync", dir), "0 new, 1 changed, 2 deleted, 1 unchanged")
	awaitResult(t, n, "a == 2")
	for _, explicit := range []string{"groups: []", "groups: [{name: g, rules: []}]"} {
		writeFile(t, dir, "a.yml", explicit)
		require.Contains(t, rules(0, "diff", dir), "0 new, 0 changed, 1 deleted")
	}
	require.NoError(t, os.Remove(filepath.Join(dir, "team/ü b.yaml")))
	require.Contains(t, rules(1, "sync", dir), "team has no rule files")
	require.Contains(t, rules(0, "sync", "--force", empty), "2 deleted")
	require.Equal(t, "{}\n", mustCall(t, 200, n, "GET", ""))
}

func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	source, backups := startNode(t, enableAPI), t.TempDir()
	mustCall(t, 202, source, "POST", group("lost", "lost", "vector(1)"), "a/b")
	mustCall(t, 202, source, "POST", group("edited", "edited", "vector(1)"), "a/b")
	awaitResult(t, source, "lost and edited")
	require.Contains(t, deucalion(t, 0, "backup", "--to="+backups, "--url="+source.Addr), "2 rule groups")

	// A restore needs no rules API.
	target := startNode(t)
	require.NotContains(t, deucalion(t, 0, "restore", "--skip-rule-groups", "--from="+backups, "--url="+target.Addr), "rule groups")
	require.Contains(t, deucalion(t, 0, "backup", "--to="+t.TempDir(), "--url="+target.Addr), "B\n", "the target has no groups")
	require.Contains(t, deucalion(t, 0, "restore", "--from="+backups, "--url="+target.Addr), "restoring stored rule groups: 2")
	awaitEvaluation(t, target, "lost")

	// The groups of the target are kept.
	target = startNode(t, enableAPI)
	newer, own := group("edited", "edited", "up"), group("own", "own", "up")
	mustCall(t, 202, target, "POST", newer, "a/b")
	mustCall(t, 202, target, "POST", own, "a/b")
	require.Regexp(t, `Kept a rule group.*group=edited`, deucalion(t, 0, "restore", "--from="+backups, "--url="+target.Addr))
	require.YAMLEq(t, "a/b: ["+newer+","+group("lost", "lost", "vector(1)")+","+own+"]", mustCall(t, 200, target, "GET", ""))
}
