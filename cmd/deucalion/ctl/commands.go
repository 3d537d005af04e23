// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ctl has the subcommands that call the HTTP API of a running cluster, and those that
// manage its backups. The subcommands that need the server's flags or a data directory are in
// package main.
//
// Most files hold one subcommand. They share the HTTP client in package client, and the rolling
// restart in package rolling.
package ctl

import "github.com/deucaliondb/deucalion/cmd/deucalion/cli"

// Commands returns the subcommands of this package.
func Commands() []cli.Command {
	return []cli.Command{
		{Name: "backup", Help: "create, list, verify or delete backups", Define: backupCommand, Details: backupDetails, Subcommands: []cli.Command{
			{Name: "list", Help: "list the backups", Define: backupListCommand, Details: needsNoNode},
			{Name: "verify", Help: "check a backup against its checksums", Define: backupVerifyCommand, Details: backupVerifyDetails},
			{Name: "delete", Help: "delete a backup", Define: backupDeleteCommand, Details: needsNoNode},
		}},
		{Name: "bucket", Help: "list, verify or adopt the blocks in object storage", Subcommands: []cli.Command{
			{Name: "ls", Help: "list each block with its owner, time range and state", Define: bucketListCommand, Details: bucketListDetails},
			{Name: "verify", Help: "check blocks against their checksums", Define: bucketVerifyCommand},
			{Name: "adopt", Help: "let the cluster rewrite and delete blocks that it did not write", Define: bucketAdoptCommand},
			{Name: "forget", Help: "drop a lost block from the catalog, so that queries succeed without it", Define: bucketForgetCommand},
		}},
		{Name: "cardinality", Help: "show the jobs, metrics and labels that fill the database", Define: cardinalityCommand, Details: cardinalityDetails},
		{Name: "clean-tombstones", Help: "remove deleted and hidden samples from the disks now", Define: cleanTombstonesCommand, Details: cleanTombstonesDetails},
		{Name: "config", Help: "push, compare or roll back the configuration of all nodes", Subcommands: []cli.Command{
			{Name: "push", Help: "check a directory with prometheus.yml, and run it on all nodes", Define: configPushCommand, Details: configPushDetails},
			{Name: "diff", Help: "show what a push would change", Define: configDiffCommand, Details: configDiffDetails},
			{Name: "history", Help: "list the stored versions", Define: configHistoryCommand},
			{Name: "rollback", Help: "return to a stored version", Define: configRollbackCommand},
		}},
		{Name: "confirm-upgrade", Help: "turn on the new features, and give up the way back", Define: confirmUpgradeCommand, Details: confirmUpgradeDetails},
		{Name: "delete-series", Help: "delete series, after showing the samples that match", Define: deleteSeriesCommand, Details: deleteSeriesDetails},
		{Name: "deny", Help: "drop incoming samples or refuse queries for a while", Subcommands: []cli.Command{
			{Name: "samples", Help: "drop the samples that match a selector", Define: denySamplesCommand},
			{Name: "queries", Help: "refuse the queries that match a pattern or a dashboard", Define: denyQueriesCommand, Details: denyQueriesDetails},
			{Name: "list", Help: "list the deny rules", Define: denyListCommand},
			{Name: "remove", Help: "remove a deny rule", Define: denyRemoveCommand},
		}},
		{Name: "digest", Help: "compare the data of all nodes", Define: digestCommand, Details: digestDetails},
		{Name: "export", Help: "print the stored samples of a selector, for an import", Define: exportCommand, Details: exportDetails},
		{Name: "healthcheck", Help: "check whether a node is ready", Define: healthcheckCommand, Details: healthcheckDetails},
		{Name: "import", Help: "import a file of samples, or Prometheus or Thanos blocks", Define: importCommand, Details: importDetails},
		{Name: "metric-usage", Help: "list when each metric was last used, or print drop rules", Define: metricUsageCommand, Details: metricUsageDetails, Subcommands: []cli.Command{
			{Name: "drop-rules", Help: "print the metric_relabel_configs that drop metrics", Define: dropRulesCommand},
		}},
		{Name: "peers", Help: "list the nodes", Define: peersCommand, Details: peersDetails},
		{Name: "quarantine", Help: "list or lift the quarantine of work that may crash nodes", Subcommands: []cli.Command{
			{Name: "ls", Help: "list the quarantined scrapes, rules, queries and writes", Define: quarantineListCommand, Details: needsNoQuorum},
			{Name: "lift", Help: "let quarantined work run again on all nodes", Define: quarantineLiftCommand, Details: needsNoQuorum},
		}},
		{Name: "queries", Help: "list or cancel active queries, or rank recent ones by cost", Subcommands: []cli.Command{
			{Name: "list", Help: "list the running and waiting queries of all nodes", Define: queriesListCommand, Details: queriesListDetails},
			{Name: "top", Help: "rank recent queries and rules by CPU time, memory or count", Define: queriesTopCommand, Details: queriesTopDetails},
			{Name: "cancel", Help: "cancel a query on any node", Define: queriesCancelCommand},
		}},
		{Name: "query", Help: "print the result of a PromQL query as a table, CSV or JSON", Define: queryCommand, Details: queryDetails},
		{Name: "reboot", Help: "reboot the machines, one at a time", Define: rebootCommand, Details: rebootDetails},
		{Name: "rebuild", Help: "start a node empty, so that it copies the data of the others", Define: rebuildCommand, Details: rebuildDetails},
		{Name: "remove-peer", Help: "remove a node", Define: removePeerCommand},
		{Name: "restart", Help: "restart all nodes, one at a time", Define: restartCommand, Details: restartDetails},
		{Name: "restore", Help: "fill a new cluster from a backup or from object storage", Define: restoreCommand, Details: restoreDetails},
		{Name: "retention", Help: "show the retention policy, or preview a new one", Subcommands: []cli.Command{
			{Name: "show", Help: "show the retention policy that is in effect", Define: retentionShowCommand},
			{Name: "preview", Help: "estimate what a policy file would remove, or find the retention that frees a full disk", Define: retentionPreviewCommand, Details: retentionPreviewDetails},
		}},
		{Name: "rules", Help: "list or sync stored rule groups, or backfill recording rules", Subcommands: []cli.Command{
			{Name: "list", Help: "list the stored rule groups", Define: rulesListCommand},
			{Name: "get", Help: "print stored rule groups, or save them as rule files", Define: rulesGetCommand, Details: rulesGetDetails},
			{Name: "diff", Help: "show how the stored rule groups differ from a directory", Define: rulesDiffCommand},
			{Name: "sync", Help: "make the stored rule groups equal to a directory", Define: rulesSyncCommand, Details: rulesSyncDetails},
			{Name: "backfill", Help: "compute and import the history of recording rules", Define: rulesBackfillCommand, Details: rulesBackfillDetails},
		}},
		{Name: "snapshot", Help: "list or delete the user snapshots of all nodes", Subcommands: []cli.Command{
			{Name: "list", Help: "list the snapshots, and the nodes that have them", Define: snapshotListCommand, Details: snapshotListDetails},
			{Name: "delete", Help: "delete snapshots on all nodes", Define: snapshotDeleteCommand, Details: snapshotDeleteDetails},
		}},
		{Name: "transfer-leader", Help: "transfer leadership to another node", Define: transferLeaderCommand},
	}
}
