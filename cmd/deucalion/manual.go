// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/version"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// manualFlag has the name of kingpin's hidden flag, whose page omits our subcommands, because they
// are separate applications, and has a malformed title.
const manualFlag = "--help-man"

const manualIntroduction = `.SH NAME
deucalion \- a Prometheus server replicated by Raft
.SH SYNOPSIS
.B deucalion
[<flags>]
.br
.B deucalion
<command> [<flags>] [<args>]
.SH DESCRIPTION
Without a command, deucalion runs one node of a cluster.
Without cluster flags, the node forms a single\-node cluster.
The commands inspect and administer a cluster.
.SH OPTIONS
These are the flags of the server.
`

const manualEnding = `.SH FILES
The deb and rpm packages install these files.
.TP
.I /etc/deucalion/prometheus.yml
Configuration, in the format of Prometheus.
.TP
.I /etc/deucalion/deucalion.args
Flags for the systemd unit deucalion.service, one per line.
The optional file /etc/default/deucalion can add more in DEUCALION_FLAGS.
.TP
.I /etc/deucalion/backup.args
Flags for deucalion\-backup.service, which does nothing unless you add this file.
.TP
.I /var/lib/deucalion
Data directory.
.SH SEE ALSO
.BR prometheus (1),
.BR promtool (1),
https://github.com/deucaliondb/deucalion
`

// printManual prints the manual page of the server and all commands in roff format. The page has no
// date, so that packages are reproducible.
func printManual(w io.Writer) {
	fmt.Fprintf(w, ".TH DEUCALION 1 \"\" \"Deucalion %s\" \"User Commands\"\n", version.Version)
	// Hyphenation and justification would break up the names of flags.
	fmt.Fprint(w, ".nh\n.ad l\n.ds AD l\n", manualIntroduction)
	server := kingpin.New("deucalion", "").Version(version.Version)
	(&options{}).flags(server)
	printManualFlags(w, server.Model())
	fmt.Fprintln(w, ".SH COMMANDS")
	for _, g := range commandGroups() {
		printManualItem(w, g.title, strings.Join(g.names, ", "), nil)
	}
	printManualCommands(w, commands())
	fmt.Fprint(w, manualEnding)
}

func printManualCommands(w io.Writer, parent cli.Command) {
	for _, c := range parent.Subcommands {
		if c.Define != nil {
			app := c.NewJob(io.Discard, io.Discard).App.Model()
			fmt.Fprintf(w, ".SS %s\n%s\n.PP\n%s\n", roff(app.Name), roff(synopsis(app)), roffParagraphs.Replace(roff(app.Help)))
			for _, arg := range app.Args {
				printManualItem(w, "<"+arg.Name+">", arg.Help, arg.Default)
			}
			printManualFlags(w, app)
		}
		printManualCommands(w, c)
	}
}

// synopsis returns the command line of app, with its required flags and its arguments.
func synopsis(app *kingpin.ApplicationModel) string {
	usage := strings.TrimSpace(app.Name + " " + app.FlagSummary())
	if len(app.Args) == 0 { // ArgSummary would panic.
		return usage
	}
	args := app.ArgSummary()
	last := app.Args[len(app.Args)-1]
	if _, ok := last.Value.(interface{ IsCumulative() bool }); ok {
		args = strings.Replace(args, "<"+last.Name+">", "<"+last.Name+">...", 1)
	}
	return usage + " " + args
}

func printManualFlags(w io.Writer, app *kingpin.ApplicationModel) {
	for _, f := range app.Flags {
		if f.Hidden || f.Name == "help" {
			continue
		}
		term := "--" + f.Name
		switch {
		case f.IsBoolFlag() && slices.Contains(f.Default, "true"):
			term = "--[no-]" + f.Name
		case f.IsBoolFlag():
		case f.PlaceHolder != "":
			term += "=" + f.PlaceHolder
		default:
			term += "=<value>"
		}
		if f.Short != 0 {
			term = "-" + string(f.Short) + ", " + term
		}
		printManualItem(w, term, f.Help, f.Default)
	}
}

func printManualItem(w io.Writer, term, help string, defaults []string) {
	fmt.Fprintf(w, ".TP\n\\fB%s\\fR\n%s\n", roff(term), roff(help))
	value := strings.Join(defaults, ", ")
	if value != "" && value != "false" {
		fmt.Fprintf(w, ".br\nDefault: %s\n", roff(value))
	}
}

// roffEscapes keeps the formatter from interpreting characters or replacing them with typographic
// ones, which could not be pasted into a shell.
var roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, `"`, `\(dq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`, "\n.", "\n\\&.")

// roffParagraphs formats the paragraphs and lists of a help text that roff has escaped.
var roffParagraphs = strings.NewReplacer("\n\n  \\- ", "\n.IP \\- 2\n", "\n  \\- ", "\n.IP \\- 2\n", "\n    ", "\n", "\n\n", "\n.PP\n")

// roff escapes text. A line must not start with a period, which introduces a request.
func roff(text string) string {
	return roffEscapes.Replace("\n" + strings.TrimSpace(text))[1:]
}
