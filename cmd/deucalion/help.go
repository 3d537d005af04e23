// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/version"
)

func commandsHelp() string {
	var b strings.Builder
	b.WriteString("Without a command, deucalion runs the server. Commands (each has its own --help):")
	for _, c := range commands().subcommands {
		fmt.Fprintf(&b, "\n  deucalion %-17s %s", c.name, c.help)
	}
	return b.String()
}

// serverFlag finds the server flag that the help of a command asks for.
var serverFlag = regexp.MustCompile(`--web\.enable-[a-z-]+`)

func (c command) printGroupHelp(w io.Writer) {
	fmt.Fprintf(w, "usage: deucalion %s <command> [<flags>]\n\n%s%s.\n\nCommands (each has its own --help):\n",
		c.name, strings.ToUpper(c.help[:1]), c.help[1:])
	for _, sub := range c.subcommands {
		text := sub.help
		flag := serverFlag.FindString(sub.define(io.Discard, io.Discard).app.Help)
		if flag != "" {
			text += " (the server needs " + flag + ")"
		}
		fmt.Fprintf(w, "  %-7s %s\n", sub.name, text)
	}
}

func helpCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion help", "Show the help of a command, or list the commands.")
	words := app.Arg("command", `A command, such as "peers" or "backup list".`).Strings()
	app.Action(func(*kingpin.ParseContext) error {
		if c, rest := findCommand(*words); len(rest) > 0 {
			return c.unknownCommand(rest[0])
		}
		return nil
	})
	return job{app: app, action: "showing the help", work: func(ctx context.Context) error {
		if c, _ := findCommand(*words); c.name != "" {
			c.run(ctx, []string{"--help"}, stdout, stderr)
			return nil
		}
		_, err := fmt.Fprintf(stdout, "usage: deucalion [<command>] [<flags>]\n\n%s\n\n\"deucalion --help\" lists the flags of the server.\n", commandsHelp())
		return err
	}}
}

func versionCommand(stdout, _ io.Writer) job {
	app := kingpin.New("deucalion version", "Show the version of this program.")
	asJSON := outputFlag(app)
	return job{app: app, action: "showing the version", work: func(context.Context) error {
		if asJSON() {
			return printJSON(stdout, map[string]string{
				"version": version.Version, "revision": version.GetRevision(), "branch": version.Branch,
				"build_date": version.BuildDate, "go_version": version.GoVersion, "platform": version.GoOS + "/" + version.GoArch,
			})
		}
		_, err := fmt.Fprintln(stdout, version.Print("deucalion"))
		return err
	}}
}
