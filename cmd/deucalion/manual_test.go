// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestManualCoversServerAndCommands(t *testing.T) {
	page, _, code := runCLI(t, "--help-man")
	require.Zero(t, code)
	require.Regexp(t, `^\.TH DEUCALION 1 "" "Deucalion \S+" "User Commands"\n`, page)
	serverPart, _, _ := strings.Cut(page, ".SH COMMANDS")
	require.Contains(t, serverPart, `\fB\-\-storage.tsdb.path=`)
	eachCommand(commands(), nil, func(path []string, c cli.Command) {
		same, _, code := runCLI(t, append(path[:len(path):len(path)], "--help-man")...)
		require.Zero(t, code)
		require.Equal(t, page, same)
		if c.Define == nil {
			return
		}
		_, section, found := strings.Cut(page, ".SS deucalion "+roff(strings.Join(path, " "))+"\n")
		require.True(t, found, path)
		section, _, _ = strings.Cut(section, "\n.S")
		for _, f := range c.Define(io.Discard, io.Discard).App.Model().Flags {
			if !f.Hidden && f.Name != "help" {
				require.Contains(t, section, roff(f.Name), path)
			}
		}
	})
}

func TestManualEscapesRequests(t *testing.T) {
	require.Equal(t, `\&.yml \-\-a=\(aq\en\(aq`+"\n"+`\&.b`, roff(`.yml --a='\n'`+"\n.b"))
}

func TestManualFormatsParagraphsAndLists(t *testing.T) {
	got := roffParagraphs.Replace(roff("a\n\n  - b\n    c\n  - d\n\ne"))
	require.Equal(t, "a\n.IP \\- 2\nb\nc\n.IP \\- 2\nd\n.PP\ne", got)
}
