// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"go/doc/comment"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kingpin/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// generatedMarker ends the handwritten introduction of docs/reference/commands.md.
const generatedMarker = "<!-- The rest is generated from the help texts: go test ./cmd/deucalion -run Reference -update -->\n"

// docs/reference/commands.md matches the help texts.
func TestCommandsReference(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/commands.md")
	require.NoError(t, err)
	introduction, _, found := strings.Cut(string(page), generatedMarker)
	require.True(t, found, "the page must contain %q", generatedMarker)

	var b strings.Builder
	b.WriteString(introduction + generatedMarker)
	eachCommand(commands(), nil, func(path []string, c cli.Command) {
		fmt.Fprintf(&b, "\n#%s deucalion %s\n", strings.Repeat("#", len(path)), strings.Join(path, " "))
		if c.Define == nil {
			return
		}
		app := c.NewJob(io.Discard, io.Discard).App.Model()
		fmt.Fprintf(&b, "\n`%s`\n", synopsis(app))
		writeParagraphs(&b, app.Help)
		writeArguments(&b, app)
	})
	checkReference(t, "commands.md", b.String())
}

// writeParagraphs converts the paragraphs and lists of a help text to Markdown.
func writeParagraphs(w io.Writer, help string) {
	oneLine := func(block comment.Block) string {
		text := new(comment.Printer).Comment(&comment.Doc{Content: []comment.Block{block}})
		return markdown(strings.Join(strings.Fields(string(text)), " "))
	}
	for _, block := range new(comment.Parser).Parse(help).Content {
		list, ok := block.(*comment.List)
		if !ok {
			fmt.Fprintf(w, "\n%s\n", oneLine(block))
			continue
		}
		fmt.Fprintln(w)
		for _, item := range list.Items {
			fmt.Fprintf(w, "- %s\n", oneLine(item.Content[0]))
		}
	}
}

// commonFlags are described once, in the introduction.
var commonFlags = []string{"help", "url", "http.config.file", "output"}

func writeArguments(w io.Writer, app *kingpin.ApplicationModel) {
	var rows []string
	add := func(name, help string, defaults []string) {
		help = markdown(help)
		value := strings.Join(defaults, ",")
		if value != "" {
			help += " Default: `" + value + "`."
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", name, strings.ReplaceAll(help, "|", `\|`)))
	}
	for _, arg := range app.Args {
		add("<"+arg.Name+">", arg.Help, arg.Default)
	}
	for _, f := range app.Flags {
		if !f.Hidden && !slices.Contains(commonFlags, f.Name) {
			add("--"+f.Name, f.Help, f.Default)
		}
	}
	if len(rows) > 0 {
		fmt.Fprintf(w, "\n| Argument | Description |\n|---|---|\n%s", strings.Join(rows, ""))
	}
}

// codeInHelp matches what Markdown should show as code: quoted text, selectors, flags, paths, file
// names, variables and names with an underscore.
var codeInHelp = regexp.MustCompile(`"[^"]+"|\w*\{[^}]+\}|--[a-z]([\w.=-]*\w)?|[\w~@.-]*/[\w./-]*\w|[\w-]*\.[a-z]{3,}\b|\$?\w+_\w+|\$\w+`)

func markdown(help string) string {
	return codeInHelp.ReplaceAllStringFunc(help, func(code string) string { return "`" + strings.Trim(code, `"`) + "`" })
}
