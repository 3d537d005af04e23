// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import "testing"

// TestPageCommands runs the commands of the pages that manage data and rules.
func TestPageCommands(t *testing.T) {
	s := newSite(t)
	s.run(`printf '%s\n' --web.enable-rules-api --storage.retention.policy-file=/etc/deucalion/retention.yml >>operator/extra.args`,
		`echo 'rules: []' >operator/retention.yml`, "deucalion init .", installNodes, startNodes, pushConfig)
	s.importHistory(1)
	s.awaitIntact(nodeNames...)
	s.run("mkdir -p rules/team",
		`echo 'groups: [{name: availability, rules: [{alert: InstanceDown, expr: up == 0}]}]' >rules/team/db.yml`,
		`echo 'groups: [{name: history, interval: 5m, rules: [{record: "job:up:sum", expr: sum(up)}]}]' >rules/history.yml`,
		`echo 'rules: [{match: "{job=\"debug\"}", retention: 2d}]' >operator/retention.yml`,
		s.procedure(retentionPage, "## Keep some series longer than others").command("deucalion apply"))

	for _, c := range []struct{ page, heading, command, want string }{
		{"monitoring.md", "## Dead man's switch", "config push", "dead-mans-switch.yml"},
		{"retention.md", "## Keep some series longer than others", "retention preview", "debug"},
		{"retention.md", "## Keep some series longer than others", "retention show", "debug"},
		{"backup.md", "## Take a snapshot", "snapshot list", ""},
		{"samples.md", "## Import", "curl", ""},
		{"samples.md", "## Delete", "--dry-run", "Nothing was deleted"},
		{"samples.md", "### Free the disk space", "clean-tombstones", "Cleaned"},
		{"samples.md", "## Delete", "curl", "success"},
		{"samples.md", "### Erase it from the nodes", "match[]", "Nothing was deleted"},
		{"samples.md", "### Erase it from the nodes", "clean-tombstones", "Cleaned"},
		{"load.md", "## Find expensive queries", "queries list", ""},
		{"configure.md", "### Sync a directory", "rules diff", "availability"},
		{"configure.md", "### Sync a directory", "rules sync rules", "match the directory"},
		{"configure.md", "### Sync a directory", "rules list", "team/db"},
		{"configure.md", "### Other clients", "curl", "success"},
		{"retention.md", "## Downsample with recording rules", "rules sync", "match the directory"},
		{"retention.md", "## Downsample with recording rules", "rules backfill", "100%"},
		{"senders.md", "## Find the sender of rejected samples", "curl", "too_old"},
		{"../background/how-it-works.md", "### Query an island", "curl", "success"},
		{"../background/how-it-works.md", "### The island merge", "curl", "false"},
		{"runbooks.md", "### DeucalionConfigurationReloadFailed", "systemctl reload", ""},
		{"security.md", "### Names in the certificates", "--dns-name", "generation"},
		{"nodes.md", "## Rebuild a node", "deucalion rebuild", "node2 is back"},
	} {
		command := s.procedure("how-to/"+c.page, c.heading).command(c.command)
		if c.command == "clean-tombstones" { // It asks, because the new policy has opened an undo window.
			command = "echo yes | " + command
		}
		s.await(command, c.want)
	}
}
