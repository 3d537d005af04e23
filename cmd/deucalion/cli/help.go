// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// ServerFlag finds the server flag that the help of a command asks for.
var ServerFlag = regexp.MustCompile(`--web\.enable-[a-z-]+`)

func (c Command) printGroupHelp(w io.Writer) {
	fmt.Fprintf(w, "usage: deucalion %s <command> [<flags>]\n\n%s%s.\n\nCommands (each has its own --help):\n",
		c.Name, strings.ToUpper(c.Help[:1]), c.Help[1:])
	for _, sub := range c.Subcommands {
		text := sub.Help
		flag := ServerFlag.FindString(sub.Define(io.Discard, io.Discard).App.Help)
		if flag != "" {
			text += " (the server needs " + flag + ")"
		}
		fmt.Fprintf(w, "  %-7s %s\n", sub.Name, text)
	}
}
