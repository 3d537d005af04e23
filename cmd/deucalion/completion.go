// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// completeFlag asks for the completions of the arguments that follow it. It has the name of
// kingpin's hidden flag, which only knows the flags of one application, so that scripts generated
// by kingpin also complete subcommands.
const completeFlag = "--completion-bash"

// completionScripts fall back to file names when the program offers no candidates.
var completionScripts = map[string]string{
	"bash": `_deucalion() {
    local IFS=$'\n'
    COMPREPLY=($("${COMP_WORDS[0]/#\~/$HOME}" --completion-bash "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _deucalion deucalion
`,
	"zsh": `#compdef deucalion
_deucalion() {
    local -a candidates
    candidates=(${(f)"$(${~words[1]} --completion-bash "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if (( $#candidates )); then
        compadd -a candidates
    else
        compset -P '--*='
        _files
    fi
}
if [[ $funcstack[1] == _deucalion ]]; then
    _deucalion "$@"
else
    compdef _deucalion deucalion
fi
`,
	"fish": `function __deucalion_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l program $words[1]
    set -e words[1]
    set -l candidates ($program --completion-bash $words "$current" 2>/dev/null)
    if set -q candidates[1]
        printf '%s\n' $candidates
    else
        set -l flag (string match -r -- '^--[^=]*=' "$current")
        set -l path (string replace -r -- '^--[^=]*=' '' "$current")
        for file in (__fish_complete_path "$path")
            printf '%s%s\n' "$flag" $file
        end
    end
end
complete -c deucalion -f -a '(__deucalion_complete)'
`,
}

func completionCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion completion", `Print a shell completion script. Load it with "source <(deucalion completion bash)".`)
	shell := app.Arg("shell", "bash, zsh or fish.").Required().Enum(slices.Sorted(maps.Keys(completionScripts))...)
	return cli.Job{App: app, Action: "printing the script", Work: func(context.Context) error {
		_, err := io.WriteString(stdout, completionScripts[*shell])
		return err
	}}
}

// printCompletions prints the candidates for the last of words, one per line.
func printCompletions(w io.Writer, words []string) {
	current := ""
	if n := len(words); n > 0 {
		words, current = words[:n-1], words[n-1]
	}
	// Bash splits --name=value into three words.
	if current == "=" {
		current = ""
	} else if n := len(words); n > 0 && words[n-1] == "=" {
		words = words[:n-1]
	}
	for _, candidate := range completions(words, current) {
		if strings.HasPrefix(candidate, current) {
			fmt.Fprintln(w, candidate)
		}
	}
}

func completions(before []string, current string) (candidates []string) {
	c, rest := commands().Find(before)
	if c.Name == "help" {
		c, rest = commands().Find(rest)
		return subcommandNames(c, rest)
	}
	app := kingpin.New("", "")
	if c.Define != nil {
		app = c.Define(io.Discard, io.Discard).App
	} else if c.Name == "" {
		(&options{}).flags(app.Version(""))
	}
	values := func(flag string) (choices []string, takesValue bool) {
		name, ok := strings.CutPrefix(flag, "--")
		for _, f := range app.Model().Flags {
			if (ok && f.Name == name || f.Short != 0 && flag == "-"+string(f.Short)) && !f.IsBoolFlag() {
				choices, _, _ = app.FlagCompletion(f.Name, "")
				return choices, true
			}
		}
		return nil, false
	}
	if len(rest) > 0 {
		if choices, ok := values(rest[len(rest)-1]); ok {
			return choices
		}
	}
	switch flag, _, hasValue := strings.Cut(current, "="); {
	case hasValue:
		choices, _ := values(flag)
		for _, choice := range choices {
			candidates = append(candidates, flag+"="+choice)
		}
	case strings.HasPrefix(current, "-"):
		for _, f := range app.Model().Flags {
			if f.Hidden {
				continue
			}
			candidates = append(candidates, "--"+f.Name)
			if f.IsBoolFlag() && slices.Contains(f.Default, "true") {
				candidates = append(candidates, "--no-"+f.Name)
			}
		}
	case c.Name == "completion" && len(rest) == 0:
		return slices.Sorted(maps.Keys(completionScripts))
	default:
		return subcommandNames(c, rest)
	}
	return candidates
}

// subcommandNames returns the subcommands that can follow the arguments of c.
func subcommandNames(c cli.Command, args []string) (names []string) {
	if len(args) > 0 {
		return nil
	}
	for _, sub := range c.Subcommands {
		names = append(names, sub.Name)
	}
	return names
}
