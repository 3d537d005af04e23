// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/alecthomas/kingpin/v2"
	"github.com/stretchr/testify/require"
)

func TestEveryCommandHasOneHelpGroup(t *testing.T) {
	var all, grouped []string
	for _, c := range commands().Subcommands {
		all = append(all, c.Name)
	}
	help, _, _ := runCLI(t, "--help")
	manual, _, _ := runCLI(t, "--help-man")
	reference, err := os.ReadFile("../../docs/reference/commands.md")
	require.NoError(t, err)
	for _, g := range commandGroups() {
		grouped = append(grouped, g.names...)
		var lines string
		var links []string
		for _, name := range g.names {
			lines += "  " + name + `  +\w.*\n`
			links = append(links, "[`"+name+"`](#deucalion-"+name+")")
		}
		require.Regexp(t, `\n`+g.title+`:\n`+lines+`\n`, help)
		require.Contains(t, manual, g.title+"\\fR\n"+roff(strings.Join(g.names, ", "))+"\n")
		row := "| " + g.title + " | " + strings.Join(links, ", ") + " |"
		require.True(t, strings.Contains(string(reference), row), "the table in commands.md needs this row: %s", row)
	}
	require.ElementsMatch(t, all, grouped, "commandGroups must list each command once")
	for line := range strings.SplitSeq(commandsHelp(), "\n") {
		require.LessOrEqual(t, len(line), 80, line)
	}
}

func TestEveryFlagHasAHelpGroup(t *testing.T) {
	help, _, code := runCLI(t, "--help")
	require.Zero(t, code)
	_, ungrouped, _ := strings.Cut(help, "\n"+otherFlags+":\n")
	require.Empty(t, ungrouped, "add these flags to flagGroups")

	app := kingpin.New("deucalion", "")
	(&options{}).flags(app)
	for _, f := range app.Model().Flags {
		if !f.Hidden && f.Name != "help" {
			require.Regexp(t, `(?m)^  --(\[no-\])?`+f.Name+`(=|$)`, help)
		}
	}
	require.Regexp(t, `\nSecurity:\n(  .*\n)*  --cluster.key-file=`, help)

	groups := groupFlags([]*kingpin.FlagModel{{Name: "new-subject.flag"}})
	require.Equal(t, otherFlags, groups[0].Title)
}
