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

// command is named by the first argument. Commands are no part of the server's flags, so that none of its flags appears in
// theirs.
type command struct {
	name, help string
	run        func(ctx context.Context, args []string, stdout, stderr io.Writer) int
}

func commands() []command {
	return []command{
		{"backup", "back up to a directory or object storage; list, verify or delete backups", runBackup},
		{"bucket", "list, verify or adopt the blocks in object storage", runBucket},
		{"digest", "compare the data of all nodes", runDigest},
		{"healthcheck", "ask a node whether it is ready", runHealthcheck},
		{"import", "import blocks of Prometheus or Thanos", runImport},
		{"keygen", "make the secret of a cluster", runKeygen},
		{"peers", "list the nodes", runPeers},
		{"recover", "make a cluster of one when the majority is lost for good", runRecover},
		{"remove-peer", "remove a node", runRemovePeer},
		{"restore", "fill a new cluster from a backup or from object storage", runRestore},
		{"transfer-leader", "move the leadership", runTransferLeader},
	}
}

func commandsHelp() string {
	var b strings.Builder
	b.WriteString("Without a command it is a server. Commands, each with a --help of its own:")
	for _, c := range commands() {
		fmt.Fprintf(&b, "\n  deucalion %-17s %s", c.name, c.help)
	}
	return b.String()
}

// runCommand parses the flags and arguments of a command and does its work until a signal comes.
func runCommand(ctx context.Context, app *kingpin.Application, args []string, stdout, stderr io.Writer, doing string, work func(context.Context) error) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	var end *int
	app.UsageWriter(stdout).ErrorWriter(stderr)
	app.HelpFlag.Short('h')
	app.Terminate(func(c int) { end = &c })
	_, err := app.Parse(args)
	if end != nil { // --help, after which the library goes on to miss arguments
		return *end
	}
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", err)
		return exitUsage
	}
	if err := work(ctx); err != nil {
		fmt.Fprintf(stderr, "Error %s: %s\n", doing, err)
		return exitFailed
	}
	return exitOK
}

// nodeURL adds the flag of commands that call a node.
func nodeURL(app *kingpin.Application) **url.URL {
	return app.Flag("url", "Address of any node.").Default("http://localhost:9090").URL()
}

// formatBytes returns a size in the largest binary unit that fits.
func formatBytes(n int64) string {
	size, units := float64(n)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; size /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}

func readable(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

func commandLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }
