// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"slices"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/ctl"
)

// commands returns the root of all subcommands, which are sorted by name.
func commands() cli.Command {
	local := []cli.Command{
		{Name: "apply", Help: "copy the cluster's files to all machines; start new nodes", Define: applyCommand, Details: applyDetails},
		{Name: "check", Help: "check the files of a node before it loads them", Subcommands: []cli.Command{
			{Name: "config", Help: "check prometheus.yml and all other files that a node reads", Define: checkConfigCommand, Details: checkConfigDetails},
			{Name: "rules", Help: "check rule files", Define: checkRulesCommand, Details: checkRulesDetails},
		}},
		{Name: "completion", Help: "print a completion script for bash, zsh or fish", Define: completionCommand, Details: completionDetails},
		{Name: "help", Help: "show the help of a command", Define: helpCommand},
		{Name: "init", Help: "write the keys, passwords and flags of a cluster", Define: initCommand, Details: initDetails},
		{Name: "keygen", Help: "generate a cluster key", Define: keygenCommand},
		{Name: "move-data", Help: "rename a data directory and change its owner", Define: moveDataCommand},
		{Name: "recover", Help: "force a single-node cluster after a permanent loss of quorum", Define: recoverCommand, Details: recoverDetails},
		{Name: "version", Help: "show the version", Define: versionCommand},
	}
	all := slices.Concat(local, ctl.Commands())
	slices.SortFunc(all, func(a, b cli.Command) int { return cmp.Compare(a.Name, b.Name) })
	return cli.Command{Subcommands: all}
}
