// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kingpin/v2"
)

// command is a subcommand, selected by the first argument. Each has its own kingpin application, so
// that the server's flags do not appear in its help.
type command struct {
	name, help string
	run        func(ctx context.Context, args []string, stdout, stderr io.Writer) int
}

func commands() []command {
	return []command{
		{"backup", "back up to a directory or object storage; list, verify or delete backups", runBackup},
		{"bucket", "list, verify or adopt the blocks in object storage", runBucket},
		{"digest", "compare the data of all nodes", runDigest},
		{"healthcheck", "check whether a node is ready", runHealthcheck},
		{"import", "import Prometheus or Thanos blocks", runImport},
		{"keygen", "generate a cluster key", runKeygen},
		{"peers", "list the nodes", runPeers},
		{"quarantine", "list or lift the quarantine of work that may have crashed nodes", runQuarantine},
		{"recover", "force a new single-node cluster after a permanent loss of quorum", runRecover},
		{"remove-peer", "remove a node", runRemovePeer},
		{"restore", "fill a new cluster from a backup or from object storage", runRestore},
		{"transfer-leader", "transfer leadership to another node", runTransferLeader},
	}
}

func commandsHelp() string {
	var b strings.Builder
	b.WriteString("Without a command, deucalion runs the server. Commands (each has its own --help):")
	for _, c := range commands() {
		fmt.Fprintf(&b, "\n  deucalion %-17s %s", c.name, c.help)
	}
	return b.String()
}

// runCommand parses args with app, calls work and returns the exit code. SIGINT and SIGTERM cancel
// the context of work. action completes the error message, as in "Error listing the nodes".
func runCommand(ctx context.Context, app *kingpin.Application, args []string, stdout, stderr io.Writer, action string, work func(context.Context) error) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	var exit *int
	app.UsageWriter(stdout).ErrorWriter(stderr)
	app.HelpFlag.Short('h')
	app.Terminate(func(c int) { exit = &c })
	_, err := app.Parse(args)
	if exit != nil { // After --help, kingpin keeps parsing and may report missing arguments.
		return *exit
	}
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", err)
		return exitUsage
	}
	if err := work(ctx); err != nil {
		// The server's response is that of Prometheus, which does not name the flag.
		if strings.Contains(err.Error(), "admin APIs disabled") {
			err = fmt.Errorf("%w; start the server with --web.enable-admin-api", err)
		}
		fmt.Fprintf(stderr, "Error %s: %s\n", action, err)
		return exitFailed
	}
	return exitOK
}

// nodeURLFlag adds the --url flag to a command that calls the API of a node.
func nodeURLFlag(app *kingpin.Application) **url.URL {
	return app.Flag("url", "URL of any node of the cluster.").Default("http://localhost:9090").URL()
}

// formatBytes returns a size in the largest binary unit that fits.
func formatBytes(n int64) string {
	size, units := float64(n)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; size /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}

// formatTime formats a timestamp in milliseconds as RFC 3339.
func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

func commandLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }
