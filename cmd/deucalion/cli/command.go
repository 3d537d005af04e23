// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cli is what all subcommands share: their tree, the parsing of a command line and its
// @FILE arguments, usage errors that hide passwords, the exit codes, and the output formats.
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// Exit codes. They match those of Prometheus.
const (
	ExitOK     = 0
	ExitFailed = 1
	ExitUsage  = 2
)

// Stdin is the path that names the standard input.
const Stdin = "/dev/stdin"

// Command is a node in the tree of subcommands. Each has its own kingpin application, so that the
// server's flags do not appear in its help.
type Command struct {
	Name, Help string
	// Define declares the flags. It is nil for the root and for a mere group of subcommands.
	Define func(stdout, stderr io.Writer) Job
	// Details follows the description that Define gives. It has paragraphs and lists in the syntax of
	// Go doc comments, and starts with a line break.
	Details     string
	Subcommands []Command
}

// Job is a command whose flags are declared but not yet parsed.
type Job struct {
	App    *kingpin.Application
	Node   Connection // nil if the command calls no server
	Action string     // completes the error message, as in "Error checking the nodes"
	Work   func(context.Context) error
	// ReadsStdin makes the argument "-" stand for Stdin. kingpin would turn it into an empty string.
	ReadsStdin bool
	// ExitCode replaces the usual exit code, if it is not nil.
	ExitCode func(usual int) int
}

// Connection holds the flags with which a job reaches a server.
type Connection interface {
	// Parse checks the flags, and completes them from the environment.
	Parse(stderr io.Writer) error
	// Call runs work with a context that carries the HTTP client, and adds a remedy to its error.
	Call(ctx context.Context, work func(context.Context) error) error
}

// Find returns the command below c that the leading arguments name, and the remaining arguments. It
// returns c if they name none.
func (c Command) Find(args []string) (_ Command, rest []string) {
	aliases := map[string]string{"ls": "list", "list": "ls"}
	for ; len(args) > 0; args = args[1:] {
		i := slices.IndexFunc(c.Subcommands, func(sub Command) bool { return sub.Name == args[0] || sub.Name == aliases[args[0]] })
		if i < 0 {
			break
		}
		c = c.Subcommands[i]
	}
	return c, args
}

// NewJob calls Define, which must not be nil, and completes the help with Details.
func (c Command) NewJob(stdout, stderr io.Writer) Job {
	j := c.Define(stdout, stderr)
	if c.Details != "" {
		j.App.Help += "\n" + c.Details
	}
	return j
}

// Run parses args, runs the command and returns the exit code.
func (c Command) Run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if c.Define == nil {
		if len(args) > 0 && slices.Contains([]string{"-h", "--help", "help"}, args[0]) {
			c.printGroupHelp(stdout)
			return ExitOK
		}
		if len(args) > 0 {
			fmt.Fprintf(stderr, "Error: %s\n", c.UnknownCommand(args[0]))
		}
		c.printGroupHelp(stderr)
		return ExitUsage
	}
	var screen console
	j := c.NewJob(screen.share(stdout), screen.share(stderr))
	var exit *int
	j.App.UsageWriter(stdout).ErrorWriter(stderr)
	j.App.HelpFlag.Short('h')
	j.App.Terminate(func(code int) { exit = &code })
	dash := slices.Index(args, "-")
	if dash >= 0 && j.ReadsStdin {
		args = slices.Concat(args[:dash], []string{Stdin}, args[dash+1:])
	}
	err := ParseArgs(j.App, args)
	if exit != nil { // After --help, kingpin keeps parsing and may report missing arguments.
		return *exit
	}
	warnAboutValues(j.App, stderr)
	if err != nil {
		err = c.UsageError(err, args)
	} else if j.Node != nil {
		err = j.Node.Parse(screen.share(stderr))
	}
	code := ExitOK
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", err)
		code = ExitUsage
	} else if err := screen.run(ctx, stderr, j.Action, j.run); err != nil {
		fmt.Fprintf(stderr, "Error %s: %s\n", j.Action, redact.Error(err))
		code = ExitFailed
	}
	if j.ExitCode != nil {
		return j.ExitCode(code)
	}
	return code
}

// run calls Work with a context that SIGINT and SIGTERM cancel.
func (j Job) run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	if j.Node == nil {
		return j.Work(ctx)
	}
	return j.Node.Call(ctx, j.Work)
}

// ambiguousValue is a flag value that can be valid, but may have been meant differently.
type ambiguousValue interface{ Warning() string }

func warnAboutValues(app *kingpin.Application, stderr io.Writer) {
	for _, f := range app.Model().Flags {
		value, ok := f.Value.(ambiguousValue)
		if ok && value.Warning() != "" {
			PrintWarnings(stderr, []string{"--" + f.Name + "=" + value.Warning()})
		}
	}
}
