// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
)

// printRepair prints the commands that replace the existing samples which differ, if there are any.
func (b *ruleBackfill) printRepair(node *nodeFlags, files []string) {
	repair := b.total.Repair
	if repair == nil {
		return
	}
	connection, hasPassword := connectionFlags(node)
	printDeletes := func(heading string, commands []string) {
		if len(commands) > 0 {
			fmt.Fprintf(b.stderr, "\n%s\n", heading)
		}
		for _, command := range commands {
			fmt.Fprintf(b.stderr, "  %s%s\n", cli.Printable(command), connection)
		}
	}
	printDeletes("These samples were computed from incomplete history. To repair them, delete them. Live results are not selected.", repair.Deletes)
	for _, decision := range repair.Decisions {
		printDeletes("warning: "+cli.Printable(decision.Text)+"\nPreview the samples. If you decide to delete them, remove --dry-run:", decision.Previews)
	}
	fmt.Fprintf(b.stderr, "\nAfter deleting, backfill again, followed by any other rules that read these:\n  deucalion rules backfill %s%s%s\n",
		backfill.RangeFlags(repair.Start, b.total.End), connection, b.selectionArgs(files))
	if hasPassword {
		fmt.Fprintln(b.stderr, "Replace xxxxx in --url with the password.")
	}
}

// connectionFlags repeats the flags that select the cluster, without passwords.
func connectionFlags(node *nodeFlags) (flags string, hasPassword bool) {
	if node.addressSet {
		var addresses []string
		for _, u := range append([]*url.URL{node.options.URL}, node.options.Fallbacks...) {
			hasPassword = hasPassword || u.Redacted() != u.String()
			addresses = append(addresses, strings.TrimPrefix(u.Redacted(), "//"))
		}
		flags += " --url=" + backfill.ShellQuote(strings.Join(addresses, ","))
	}
	if node.configFileSet {
		flags += " --http.config.file=" + backfill.ShellQuote(node.options.ConfigFile)
	}
	return flags, hasPassword
}

// selectionArgs repeats the arguments that select the rules.
func (b *ruleBackfill) selectionArgs(files []string) (args string) {
	for _, flag := range []string{"namespace", "group"} {
		for _, value := range b.form[flag] {
			args += " --" + flag + "=" + backfill.ShellQuote(value)
		}
	}
	if slices.ContainsFunc(files, func(file string) bool { return strings.HasPrefix(file, "-") }) {
		args += " --"
	}
	for _, file := range files {
		args += " " + backfill.ShellQuote(file)
	}
	return args
}
