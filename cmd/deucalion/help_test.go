// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestHelpAndVersionCommands(t *testing.T) {
	overview, _, code := runCLI(t, "help")
	require.Zero(t, code)
	eachCommand(commands(), nil, func(path []string, _ cli.Command) {
		require.Contains(t, overview, "\n  "+path[0]+"  ")
		want, _, code := runCLI(t, append(slices.Clone(path), "--help")...)
		require.Zero(t, code)
		require.Contains(t, want, "usage: deucalion "+strings.Join(path, " "))
		got, _, code := runCLI(t, append([]string{"help"}, path...)...)
		require.Zero(t, code)
		require.Equal(t, want, got)
	})
	want, _, _ := runCLI(t, "--version")
	got, _, code := runCLI(t, "version")
	require.Zero(t, code)
	require.Equal(t, want, got)
}

// Each command runs against a server without optional APIs, whose error names the missing flag.
func TestHelpNamesRequiredServerFlag(t *testing.T) {
	base, required := launch(t, t.TempDir()).ready(t), requiredArgs(t)
	eachCommand(commands(), nil, func(path []string, c cli.Command) {
		if c.Define == nil {
			return
		}
		var needed []string
		if c.Define(io.Discard, io.Discard).Node != nil {
			args := append(slices.Clone(path), "--url="+base)
			if arg, ok := required[strings.Join(path, " ")]; ok {
				args = append(args, strings.Split(arg, "\n")...)
			}
			_, stderr, code := runCLI(t, args...)
			needed = cli.ServerFlag.FindAllString(stderr, 1)
			require.Equal(t, needed == nil, code == cli.ExitOK, "%s: %s", path, stderr)
		}
		help, _, _ := runCLI(t, append([]string{"help"}, path...)...)
		require.Equal(t, needed, cli.ServerFlag.FindAllString(help, -1), path)

		group, _ := commands().Find(path[:1])
		if group.Define == nil {
			help, _, _ = runCLI(t, "help", group.Name)
			introduction, _, _ := strings.Cut(help, "Commands")
			line := regexp.MustCompile(`(?m)^  ` + c.Name + ` .*`).FindString(help)
			require.Equal(t, needed, cli.ServerFlag.FindAllString(introduction+line, -1), path)
		}
	})
}

func TestCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"re":                                   "reboot rebuild recover remove-peer restart restore retention",
		"backup ":                              "list verify delete",
		"backup --t":                           "--to --temp-dir",
		"backup --to ":                         "",
		"backup ls --f":                        "--from",
		"bucket ":                              "ls verify adopt forget",
		"help bucket a":                        "adopt",
		"completion ":                          "bash fish zsh",
		"peers ":                               "",
		"peers --url = localhost : 9090 --ht":  "--http.config.file",
		"peers -o ":                            "text json",
		"peers --output=j":                     "--output=json",
		"peers --output =":                     "text json",
		"peers --output = j":                   "json",
		"--web.enable-admin-api --cluster.key": "--cluster.key-file --cluster.key-secret",
		"--vers":                               "--version",
	} {
		stdout, stderr, code := runCLI(t, append([]string{completeFlag}, strings.Split(line, " ")...)...)
		require.Zero(t, code, stderr)
		require.Equal(t, strings.Fields(want), strings.Fields(stdout), line)
	}
	for _, args := range [][]string{{"completion", "bash"}, {"completion", "zsh"}, {"completion", "fish"}, {"--completion-script-bash"}} {
		stdout, _, code := runCLI(t, args...)
		require.Zero(t, code)
		require.Contains(t, stdout, completeFlag)
	}
}
