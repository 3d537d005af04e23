// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/display"
	"github.com/deucaliondb/deucalion/internal/util/redact"
)

// command is a node in the tree of subcommands. Each has its own kingpin application, so that the
// server's flags do not appear in its help.
type command struct {
	name, help string
	// define declares the flags. It is nil for the root and for a mere group of subcommands.
	define      func(stdout, stderr io.Writer) job
	subcommands []command
}

// job is a command whose flags are declared but not yet parsed.
type job struct {
	app    *kingpin.Application
	node   *nodeFlags // nil if the command calls no server
	action string     // completes the error message, as in "Error checking the nodes"
	work   func(context.Context) error
	// exitCode replaces the usual exit code, if it is not nil.
	exitCode func(usual int) int
}

func commands() command {
	return command{subcommands: []command{
		{"apply", "bring the files of a cluster directory to all machines, and start new nodes", applyCommand, nil},
		{"backup", "back up to a directory or object storage; list, verify or delete backups", backupCommand, []command{
			{"list", "list the backups", backupListCommand, nil},
			{"verify", "check a backup against its checksums", backupVerifyCommand, nil},
			{"delete", "delete a backup", backupDeleteCommand, nil},
		}},
		{"bucket", "list, verify or adopt the blocks in object storage", nil, []command{
			{"ls", "list each block with its owner, time range and state", bucketListCommand, nil},
			{"verify", "check blocks against their checksums", bucketVerifyCommand, nil},
			{"adopt", "let the cluster rewrite and delete blocks that it did not write", bucketAdoptCommand, nil},
			{"forget", "drop a lost block from the catalog, so that queries succeed without it", bucketForgetCommand, nil},
		}},
		{"cardinality", "show the jobs, metrics and labels that fill the database", cardinalityCommand, nil},
		{"check", "check the files of a node before it loads them", nil, []command{
			{"config", "check prometheus.yml and all other files that a node reads", checkConfigCommand, nil},
			{"rules", "check rule files", checkRulesCommand, nil},
		}},
		{"clean-tombstones", "remove deleted and hidden samples from the disks now", cleanTombstonesCommand, nil},
		{"completion", "print a completion script for bash, zsh or fish", completionCommand, nil},
		{"config", "push, compare or roll back the configuration of all nodes", nil, []command{
			{"push", "check a directory with prometheus.yml, and run it on all nodes", configPushCommand, nil},
			{"diff", "show what a push would change", configDiffCommand, nil},
			{"history", "list the stored versions", configHistoryCommand, nil},
			{"rollback", "return to a stored version", configRollbackCommand, nil},
		}},
		{"confirm-upgrade", "give up the way back to the previous version, and turn on the new features", confirmUpgradeCommand, nil},
		{"delete-series", "delete series, after showing the samples that match", deleteSeriesCommand, nil},
		{"digest", "compare the data of all nodes", digestCommand, nil},
		{"healthcheck", "check whether a node is ready", healthcheckCommand, nil},
		{"help", "show the help of a command", helpCommand, nil},
		{"import", "import Prometheus or Thanos blocks", importCommand, nil},
		{"init", "write the keys, certificates, passwords and flags of all machines", initCommand, nil},
		{"keygen", "generate a cluster key", keygenCommand, nil},
		{"metric-usage", "list when each metric was last used, or print the rules that drop metrics", metricUsageCommand, []command{
			{"drop-rules", "print the metric_relabel_configs that drop metrics", dropRulesCommand, nil},
		}},
		{"move-data", "rename a data directory and change its owner, as for a migration", moveDataCommand, nil},
		{"peers", "list the nodes", peersCommand, nil},
		{"quarantine", "list or lift the quarantine of work that may have crashed nodes", nil, []command{
			{"ls", "list the quarantined scrapes, rules, queries and writes", quarantineListCommand, nil},
			{"lift", "let quarantined work run again on all nodes", quarantineLiftCommand, nil},
		}},
		{"queries", "list or cancel active queries, or rank recent ones by their cost", nil, []command{
			{"list", "list the running and waiting queries of all nodes", queriesListCommand, nil},
			{"top", "rank recent queries and rules by CPU time, memory or count", queriesTopCommand, nil},
			{"cancel", "cancel a query on any node", queriesCancelCommand, nil},
		}},
		{"reboot", "reboot the machines, one at a time", rebootCommand, nil},
		{"rebuild", "start a node empty, so that it copies the data of the others", rebuildCommand, nil},
		{"recover", "force a new single-node cluster after a permanent loss of quorum", recoverCommand, nil},
		{"remove-peer", "remove a node", removePeerCommand, nil},
		{"restart", "restart all nodes, one at a time", restartCommand, nil},
		{"restore", "fill a new cluster from a backup or from object storage", restoreCommand, nil},
		{"retention", "show the retention policy, or preview the effect of a policy file", nil, []command{
			{"show", "show the retention policy that is in effect", retentionShowCommand, nil},
			{"preview", "estimate what a policy file would remove, or find the retention that frees a full disk", retentionPreviewCommand, nil},
		}},
		{"rules", "list the stored rule groups, or sync them with a directory of rule files", nil, []command{
			{"list", "list the stored rule groups", rulesListCommand, nil},
			{"get", "print stored rule groups, or save them as rule files", rulesGetCommand, nil},
			{"diff", "show how the stored rule groups differ from a directory", rulesDiffCommand, nil},
			{"sync", "make the stored rule groups equal to a directory", rulesSyncCommand, nil},
			{"backfill", "compute and import the history of recording rules", rulesBackfillCommand, nil},
		}},
		{"snapshot", "list or delete the user snapshots of all nodes", nil, []command{
			{"list", "list the snapshots, and the nodes that have them", snapshotListCommand, nil},
			{"delete", "delete snapshots on all nodes", snapshotDeleteCommand, nil},
		}},
		{"transfer-leader", "transfer leadership to another node", transferLeaderCommand, nil},
		{"version", "show the version", versionCommand, nil},
	}}
}

// findCommand returns the command that the leading arguments name, and the remaining arguments. It
// returns the root, whose name is empty, if they name none.
func findCommand(args []string) (c command, rest []string) {
	aliases := map[string]string{"ls": "list", "list": "ls"}
	for c = commands(); len(args) > 0; args = args[1:] {
		i := slices.IndexFunc(c.subcommands, func(sub command) bool { return sub.name == args[0] || sub.name == aliases[args[0]] })
		if i < 0 {
			break
		}
		c = c.subcommands[i]
	}
	return c, args
}

// run parses args, runs the command and returns the exit code.
func (c command) run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if c.define == nil {
		if len(args) > 0 && slices.Contains([]string{"-h", "--help", "help"}, args[0]) {
			c.printGroupHelp(stdout)
			return exitOK
		}
		if len(args) > 0 {
			fmt.Fprintf(stderr, "Error: %s\n", c.unknownCommand(args[0]))
		}
		c.printGroupHelp(stderr)
		return exitUsage
	}
	screen := display.New(stderr)
	j := c.define(screen.Share(stdout), screen.Share(stderr))
	var exit *int
	j.app.UsageWriter(stdout).ErrorWriter(stderr)
	j.app.HelpFlag.Short('h')
	j.app.Terminate(func(code int) { exit = &code })
	err := parseArgs(j.app, args)
	if exit != nil { // After --help, kingpin keeps parsing and may report missing arguments.
		return *exit
	}
	warnAboutTimes(j.app, stderr)
	if err != nil {
		err = c.usageError(err, args)
	} else if j.node != nil {
		err = j.node.parse(screen.Share(stderr))
	}
	code := exitOK
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", err)
		code = exitUsage
	} else if err := screen.Run(ctx, j.action, j.run); err != nil {
		fmt.Fprintf(stderr, "Error %s: %s\n", j.action, redact.Error(err))
		code = exitFailed
	}
	if j.exitCode != nil {
		return j.exitCode(code)
	}
	return code
}

// run calls work with a context that SIGINT and SIGTERM cancel.
func (j job) run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	if j.node == nil {
		return j.work(ctx)
	}
	return j.node.call(ctx, j.work)
}
