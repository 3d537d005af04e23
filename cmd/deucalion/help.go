// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/version"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// commandsHelp lists the commands by group, in at most 80 columns.
func commandsHelp() string {
	var b strings.Builder
	b.WriteString("Without a command, deucalion runs the server. Each command has its own --help.\n")
	root := commands()
	for _, g := range commandGroups() {
		fmt.Fprintf(&b, "\n%s:\n", g.title)
		for _, name := range g.names {
			c, _ := root.Find([]string{name})
			fmt.Fprintf(&b, "  %-16s  %s\n", c.Name, c.Help)
		}
	}
	return b.String()
}

func helpCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion help", "Show the help of a command, or list the commands.")
	words := app.Arg("command", `A command, such as "peers" or "backup list".`).Strings()
	app.Action(func(*kingpin.ParseContext) error {
		c, rest := commands().Find(*words)
		if len(rest) > 0 {
			return c.UnknownCommand(rest[0])
		}
		return nil
	})
	return cli.Job{App: app, Action: "showing the help", Work: func(ctx context.Context) error {
		c, _ := commands().Find(*words)
		if c.Name != "" {
			c.Run(ctx, []string{"--help"}, stdout, stderr)
			return nil
		}
		_, err := fmt.Fprintf(stdout, "usage: deucalion [<command>] [<flags>]\n\n%s\n\"deucalion --help\" lists the flags of the server.\n", commandsHelp())
		return err
	}}
}

func versionCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion version", "Show the version of this program.")
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Action: "showing the version", Work: func(context.Context) error {
		if asJSON() {
			return cli.PrintJSON(stdout, map[string]string{
				"version": version.Version, "revision": version.GetRevision(), "branch": version.Branch,
				"build_date": version.BuildDate, "go_version": version.GoVersion, "platform": version.GoOS + "/" + version.GoArch,
			})
		}
		_, err := fmt.Fprintln(stdout, version.Print("deucalion"))
		return err
	}}
}
