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
		s.procedure(retentionPage, "### Change or remove a policy").command("deucalion apply"))

	for _, c := range []struct{ page, heading, command, want string }{
		{"monitoring.md", "## Dead man's switch", "config push", "dead-mans-switch.yml"},
		{"retention.md", "## Keep some series longer than others", "retention preview", "debug"},
		{"retention.md", "## Keep some series longer than others", "retention show", "debug"},
		{"snapshots.md", "## List and delete snapshots", "snapshot list", ""},
		{"delete-series.md", "## Delete", "--dry-run", "Nothing was deleted"},
		{"delete-series.md", "## Free the disk space", "clean-tombstones", "Cleaned"},
		{"delete-series.md", "## Use the API", "curl", "success"},
		{"delete-series.md", "### Erase it from the nodes", "match[]", "Nothing was deleted"},
		{"delete-series.md", "### Erase it from the nodes", "clean-tombstones", "Cleaned"},
		{"find-expensive-queries.md", "## List the active queries", "queries list", ""},
		{"rules-api.md", "## Sync a directory", "rules diff", "availability"},
		{"rules-api.md", "## Sync a directory", "rules sync rules", "match the directory"},
		{"rules-api.md", "## Sync a directory", "rules list", "team/db"},
		{"rules-api.md", "### curl", "curl", "success"},
		{"downsampling.md", "## Record, backfill and keep", "rules sync", "match the directory"},
		{"downsampling.md", "## Record, backfill and keep", "rules backfill", "100%"},
		{"senders.md", "## Prepare the cluster", "curl", "too_old"},
		{"../background/failures.md", "### Queries", "curl", "success"},
		{"../background/failures.md", "### The island merge", "curl", "false"},
		{"runbooks.md", "### DeucalionConfigurationReloadFailed", "systemctl reload", ""},
		{"security.md", "### Names in the certificates", "--dns-name", "generation"},
		{"runbooks.md", "## Rebuild a node", "deucalion rebuild", "node2 is back"},
	} {
		command := s.procedure("how-to/"+c.page, c.heading).command(c.command)
		if c.command == "clean-tombstones" { // It asks, because the new policy has opened an undo window.
			command = "echo yes | " + command
		}
		s.await(command, c.want)
	}
}
